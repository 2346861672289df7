"""The check at the end of each seed: once tasks stop failing, one repair mends all that its plan does not leave out."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final

from tests.chaos.warehouse.api import Api
from tests.chaos.warehouse.check_results import Shown, outdated_input, ticks_of
from tests.chaos.warehouse.check_starts import runs_of
from tests.chaos.warehouse.model import NEVER, Model, Wrong
from tests.chaos.warehouse.specs import PROJECT
from tests.chaos.warehouse.timetables import HOUR, ms_of, short

RULE: Final = "a repair leaves only what its plan leaves out"
HOURS_MAX: Final = 200  # for the work that runs, and then for the repair
EVERYTHING: Final = {"stale": True, "older": True, "parallel": 20}
FAILED: Final = ("failed", "upstream_failed", "marked_failed", "outage", "failures")
NEVER_OPEN: Final = ("earlier", "followed_skipped")  # a plan also has closed ticks, if they follow one that it runs
ON_PURPOSE: Final = ("disabled", "overlap_skipped")  # open only with an incremental window
DONE: Final = ("success", "skipped")
TIMED_OUT: Final = ("failed", "failed_after_task")
TIME_LIMITS: Final = ("timeout", "queue_timeout", "late")


async def until_idle(model: Model, api: Api | None = None) -> None:
    """Wait until no task is at work. api: nor a hook, so the moment between two tasks of a catch-up does not count."""
    for _ in range(HOURS_MAX):
        instances = [one for run in await api.runs(state="running") for one in run["instances"]] if api else []
        has_hook = any(one["state"] == "running" and one["hook_type"] != "sensor" for one in instances)
        if not (has_hook or any(load.working for load in model.loads.values())):
            return
        await asyncio.sleep(HOUR / 1000)


async def check(model: Model, api: Api, response: Any, *, strict: bool) -> None:
    """Wait for the end of a repair of everything, and raise Wrong if it has not done its work.

    A tick that was due at the time of the plan may then be open or stale only if the plan has said so.

    strict: only if the plan has left it out.
    """
    began, plan = model.now(), response["plan"]
    planned, left_out = _by_tick(model, plan["ticks"]), _by_tick(model, plan["left_out"])
    await _until_ended(model, api, response["repair"])
    await until_idle(model, api)
    shown = await ticks_of(model, api)
    for key in planned.keys() - shown.keys():
        raise _wrong(model, *key, "is planned, and is no tick of that job")
    again = (await api("planRepair", EVERYTHING))["plan"]
    known = _by_tick(model, again["ticks"] + again["left_out"])
    failed = [key for key in planned if shown[key]["state"] in TIMED_OUT and await _has_timed_out(model, api, *key)]
    overtaken = [key for key, tick in planned.items() if await _is_overtaken(model, api, key, tick, shown, began)]
    cancelled = (key for key, tick in shown.items() if tick["state"] == "overlap_cancelled" and key not in known)
    overtaken += [key for key in cancelled if await _is_cancelled_since(model, api, key, began)]
    unlisted = [key for key in sorted(known.keys() - planned.keys() - left_out.keys()) if key in shown]
    failed += [key for key in unlisted if await _is_overdue(model, api, key)]
    failed += [key for key in unlisted if await _given_up_runs(model, api, key, began)]
    for key in sorted(left_out.keys() & known.keys() & shown.keys()):
        runs = await _given_up_runs(model, api, key, began)
        failed += [key for run in runs if await _was_too_slow(model, api, key, run)]
    stopping = {table for table, _tick in failed}  # a time limit counts for `disable_after`
    failed += [key for key in unlisted if key[0] in stopping and known[key]["state"] == "failures"]
    reopened = [key for key, tick in left_out.items() if _is_reopened(model, key, tick, shown, began)]
    excused = left_out.keys() | _with_those_below(model, shown, [] if strict else failed + overtaken + reopened)
    for key, now in sorted(shown.items()):
        (table, tick), state = key, now["state"]
        if state in FAILED and model.jobs[table].spec.needs_all and not now["dismissed"] and key not in known:
            raise _wrong(model, *key, f"is {state}, and no repair knows of it")
        is_announced = not strict and state == "success" and key in planned and planned[key]["ends_stale"]
        unneeded = state in NEVER_OPEN or (state in ON_PURPOSE and not model.jobs[table].spec.window.incremental)
        is_closed = now["dismissed"] or _is_replaced(model, key, shown) or (unneeded and key not in planned)
        is_spare = key in known and "counts again" in known[key]["why"] and _is_replaced(model, key, shown)
        is_wrong = key in known and (now["stale"] and not is_spare if state == "success" else not is_closed)
        if tick <= began and is_wrong and not (key in excused or is_announced):
            run = known[key]["run"]
            gates = (await api("explainRun", run=run))["gates"] if run else []
            why = "; ".join([known[key]["why"], *(gate["why"] for gate in gates if gate["state"] != "open")])
            raise _wrong(model, *key, f"is {'stale' if now['stale'] else state}: {why}")
        is_repaired = key in planned and state == "success" and not (now["stale"] and key in excused)
        is_passed = key in overtaken or _looks_fresh(model, key, began)
        is_passed = is_passed or (_is_replaced(model, key, shown) and _is_unrun(model, key, began))
        if is_repaired and not is_passed and (newer := outdated_input(model, table, tick, shown)):
            raise _wrong(model, *key, f"was repaired without the newest {newer}")
    for replay in (await api("listReplays", {"limit": 1000}))["replays"]:  # earlier ones must end as well (P1)
        if replay["repair"] and not replay["finished_at"]:
            await _until_ended(model, api, (await api("showRepair", repair=replay["repair"]))["repair"])
    model.counts["repaired ticks"] += len(planned)
    model.counts["repairs with a timeout"] += bool(failed)
    model.counts["repairs with an overtaken tick"] += bool(overtaken)


def _is_replaced(model: Model, key: tuple[str, int], shown: Shown) -> bool:
    """Return whether a later success has closed a tick, because its job needs only its latest one."""
    later = (shown[key[0], at]["state"] for at in model.between(*key, model.now()) if (key[0], at) in shown)
    return not model.jobs[key[0]].spec.needs_all and "success" in later


def _is_reopened(model: Model, key: tuple[str, int], left_out: Any, shown: Shown, began: int) -> bool:
    """Return whether a tick is needed again, because the success that stood for it ran again and was skipped."""
    if model.jobs[key[0]].spec.needs_ticks != "latest" or "which runs again" not in left_out["why"]:
        return False
    later = {shown[key[0], at]["state"] for at in model.between(*key, began) if (key[0], at) in shown}
    return "skipped" in later and "success" not in later


async def _is_overtaken(model: Model, api: Api, key: tuple[str, int], planned: Any, shown: Shown, began: int) -> bool:
    """Return whether a planned tick was given up, because its job needs only its latest tick and a later one began.

    If that one was due at the time of the plan, the plan must have said so.
    """
    if model.jobs[key[0]].spec.needs_all or not (shown[key]["state"] == "cancelled" or _is_unrun(model, key, began)):
        return False
    return await _has_begun_after(model, api, key[0], key[1] if "begins first" in planned["why"] else began)


async def _has_begun_after(model: Model, api: Api, table: str, after: int) -> bool:
    later = [run for at in model.between(table, after, model.now()) for run in await runs_of(model, api, table, at)]
    return any(instance["attempts"] for run in later for instance in run["instances"])


async def _is_cancelled_since(model: Model, api: Api, key: tuple[str, int], began: int) -> bool:
    """Return whether `overlap` has cancelled the last tick that was due at the plan, for the sake of a new one."""
    ends = (ms_of(run["finished_at"]) for run in await runs_of(model, api, *key) if run["finished_at"])
    return not model.between(*key, began) and max(ends, default=0) > began


def _looks_fresh(model: Model, key: tuple[str, int], began: int) -> bool:
    """Return whether a tick got no run, and a dismissal or other dependencies may hide that its input is newer.

    A job has no dependencies while it is deleted, and its successes stay fresh while another scheduler has it.
    """
    last, now = model.partition(*key).last, model.jobs[key[0]].spec
    then = last.spec if last is not None and last.spec is not None else now
    changed = (then.needs, then.window, then.past) != (now.needs, now.window, now.past)
    changed = changed or model.jobs[key[0]].paused(-NEVER, NEVER, "deleted", "external")
    return _is_unrun(model, key, began) and (model.dismissed or changed)


def _is_unrun(model: Model, key: tuple[str, int], began: int) -> bool:
    last = model.partition(*key).last
    return last is None or not began <= last.began < NEVER  # a run that was marked has never begun


async def _has_timed_out(model: Model, api: Api, table: str, tick: int) -> bool:
    """Return whether a time limit of its job has ended the run of a tick. Tasks have not stopped failing then."""
    run = max(await runs_of(model, api, table, tick), key=lambda one: ms_of(one["created_at"]))
    return run["origin"] == "replay" and any(instance["reason"] in TIME_LIMITS for instance in run["instances"])


async def _is_overdue(model: Model, api: Api, key: tuple[str, int]) -> bool:
    """Return whether a tick is open only because its deadline has passed, and nothing above it has failed."""
    problems = (await api("listProblems", {"job": model.jobs[key[0]].name, "project": PROJECT}))["problems"]
    late = (one for problem in problems for one in problem["roots"] + problem["blocks"] if one["kind"] == "overdue")
    own = (one for one in late if model.named(one["job"]).table == key[0])
    return any(ms_of(one["first"]) <= key[1] <= ms_of(one["last"]) for one in own)


async def _given_up_runs(model: Model, api: Api, key: tuple[str, int], began: int) -> list[Any]:
    """Return the runs of a tick that a time limit has ended since the plan was made."""
    runs = (run for run in await runs_of(model, api, *key) if run["reason"] in TIME_LIMITS)
    return [run for run in runs if run["finished_at"] is not None and began < ms_of(run["finished_at"])]


async def _was_too_slow(model: Model, api: Api, key: tuple[str, int], run: Any) -> bool:
    """Return whether a run that has given up did not wait in vain. No plan knows how long work takes."""
    above = [one for tick in _above(model, *key) for one in await runs_of(model, api, *tick)]
    came = [ms_of(one["finished_at"]) for one in above if one["state"] in ("success", "skipped")]
    return run["state"] != "upstream_failed" or max(came, default=0) > ms_of(run["finished_at"])


def _above(model: Model, table: str, tick: int) -> list[tuple[str, int]]:
    """Return the ticks that a tick waits for, or has read."""
    spec = model.jobs[table].spec
    tables = [*(need.table for need in spec.needs), *filter(None, [spec.after])]
    above = [(other, at) for other in tables for at in model.inputs(spec, tick, other)]
    above += [(one.table, tick) for one in model.followed(table, tick)[1:]]
    return above + [(table, at) for at in model.between(table, -NEVER, tick - 1) if spec.past or spec.catch_up]


def _with_those_below(model: Model, shown: Shown, ticks: Iterable[tuple[str, int]]) -> set[tuple[str, int]]:
    """Return some ticks, and those that wait for them or have read them."""
    found = set(ticks)
    for table, tick in shown if found else ():  # jobs come after those that they name, and ticks in their order
        if not found.isdisjoint(_above(model, table, tick)):
            found.add((table, tick))
    return found


async def _until_ended(model: Model, api: Api, repair: Any) -> None:
    for _ in range(HOURS_MAX):
        if repair is None or repair["finished_at"]:
            return
        await asyncio.sleep(HOUR / 1000)
        repair = (await api("showRepair", repair=repair["id"]))["repair"]
    raise Wrong(RULE, f"it does not end: {repair['why']}", *model.jobs)


def _by_tick(model: Model, ticks: list[Any]) -> dict[tuple[str, int], Any]:
    return {(model.named(one["job"]).table, ms_of(one["scheduled_at"])): one for one in ticks}


def _wrong(model: Model, table: str, tick: int, text: str) -> Wrong:
    return Wrong(RULE, f"{table}[{short(tick)}] {text}", table, *model.jobs[table].spec.upstreams)
