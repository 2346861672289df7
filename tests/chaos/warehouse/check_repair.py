"""The check at the end of each seed: once tasks stop failing, one repair mends all that its plan does not leave out."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from tests.chaos.warehouse.api import Api
from tests.chaos.warehouse.check_results import Shown, outdated_input, ticks_of
from tests.chaos.warehouse.model import NEVER, Model, Wrong
from tests.chaos.warehouse.timetables import HOUR, ms_of, short

RULE: Final = "a repair leaves only what its plan leaves out"
HOURS_MAX: Final = 200  # for the work that runs, and then for the repair
EVERYTHING: Final = {"stale": True, "older": True, "parallel": 20}
FAILED: Final = ("failed", "upstream_failed", "marked_failed", "outage", "failures")
NEVER_OPEN: Final = ("earlier", "followed_skipped")  # a plan also has closed ticks, if they follow one that it runs
ON_PURPOSE: Final = ("disabled", "overlap_skipped")  # open only with an incremental window


async def until_idle(model: Model, api: Api | None = None) -> None:
    """Wait until no task is at work. api: nor a hook, so the moment between two tasks of a catch-up does not count."""
    for _ in range(HOURS_MAX):
        instances = [one for run in await api.runs(state="running") for one in run["instances"]] if api else []
        has_hook = any(one["state"] == "running" and one["hook_type"] != "sensor" for one in instances)
        if not (has_hook or any(load.working for load in model.loads.values())):
            return
        await asyncio.sleep(HOUR / 1000)


async def check(model: Model, api: Api, response: Any) -> None:
    """Wait for the end of a repair of everything, and raise Wrong if it has not done its work.

    A tick that was due at the time of the plan may then be open or stale only if the plan has left it out.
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
    for key, now in sorted(shown.items()):
        (table, tick), state = key, now["state"]
        if state in FAILED and model.jobs[table].spec.needs_all and not now["dismissed"] and key not in known:
            raise _wrong(model, *key, f"is {state}, and no repair knows of it")
        unneeded = state in NEVER_OPEN or (state in ON_PURPOSE and not model.jobs[table].spec.window.incremental)
        is_closed = now["dismissed"] or _is_replaced(model, key, shown) or (unneeded and key not in planned)
        is_spare = key in known and "counts again" in known[key]["why"] and _is_replaced(model, key, shown)
        is_wrong = key in known and (now["stale"] and not is_spare if state == "success" else not is_closed)
        if tick <= began and is_wrong and key not in left_out:
            run = known[key]["run"]
            gates = (await api("explainRun", run=run))["gates"] if run else []
            why = "; ".join([known[key]["why"], *(gate["why"] for gate in gates if gate["state"] != "open")])
            raise _wrong(model, *key, f"is {'stale' if now['stale'] else state}: {why}")
        is_repaired = key in planned and state == "success"
        is_passed = _looks_fresh(model, key, began)
        is_passed = is_passed or (_is_replaced(model, key, shown) and _is_unrun(model, key, began))
        if is_repaired and not is_passed and (newer := outdated_input(model, table, tick, shown)):
            raise _wrong(model, *key, f"was repaired without the newest {newer}")
    for replay in (await api("listReplays", {"limit": 1000}))["replays"]:  # earlier ones must end as well (P1)
        if replay["repair"] and not replay["finished_at"]:
            await _until_ended(model, api, (await api("showRepair", repair=replay["repair"]))["repair"])
    model.counts["repaired ticks"] += len(planned)


def _is_replaced(model: Model, key: tuple[str, int], shown: Shown) -> bool:
    """Return whether a later success has closed a tick, because its job needs only its latest one."""
    later = (shown[key[0], at]["state"] for at in model.between(*key, model.now()) if (key[0], at) in shown)
    return not model.jobs[key[0]].spec.needs_all and "success" in later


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
