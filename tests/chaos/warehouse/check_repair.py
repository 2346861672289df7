"""The check at the end of each seed: once tasks stop failing, one repair mends all that its plan does not leave out."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterable
from typing import Any, Final

from tests.chaos.warehouse.api import Api
from tests.chaos.warehouse.check_results import Shown, outdated_input, ticks_of
from tests.chaos.warehouse.model import NEVER, Model, Wrong
from tests.chaos.warehouse.timetables import HOUR, ms_of, short

RULE: Final = "a repair leaves only what its plan leaves out"
HOURS_MAX: Final = 200  # for the work that runs, and then for the repair
EVERYTHING: Final = {"stale": True, "older": True, "parallel": 20}
FAILED: Final = ("failed", "upstream_failed", "marked_failed", "outage", "failures")


async def until_idle(model: Model) -> None:
    """Wait until no task is at work."""
    for _ in range(HOURS_MAX):
        if not any(load.working for load in model.loads.values()):
            return
        await asyncio.sleep(HOUR / 1000)


async def check(model: Model, api: Api, response: Any) -> None:
    """Wait for the end of a repair of everything, and raise Wrong if it has not done its work."""
    began, plan = model.now(), response["plan"]
    planned = _by_tick(model, plan["ticks"])
    await _until_ended(model, api, response["repair"])
    shown = await ticks_of(model, api)
    for key in planned.keys() - shown.keys():
        raise _wrong(model, *key, "is planned, and is no tick of that job")
    again = (await api("planRepair", EVERYTHING))["plan"]
    still_open = _by_tick(model, again["ticks"] + again["left_out"])
    ended = [key for key in planned if _is_ended_by_its_job(model, key[0], shown[key]["state"])]
    filled = {key for key in planned if planned[key]["state"] != "stale"}  # stale inputs hold up no missing data
    left_out = _with_those_below(model, shown, _by_tick(model, plan["left_out"]), may_be_stale=filled)
    left_out |= _with_those_below(model, shown, ended, may_be_stale=shown)
    for key, now in sorted(shown.items()):
        (table, tick), state = key, now["state"]
        if state in FAILED and model.jobs[table].spec.needs_all and not now["dismissed"] and key not in still_open:
            raise _wrong(model, *key, f"is {state}, and no repair knows of it")
        if tick <= began and key in still_open and key not in left_out:
            run = still_open[key]["run"]
            gates = (await api("explainRun", run=run))["gates"] if run else []
            why = "; ".join([still_open[key]["why"], *(gate["why"] for gate in gates if gate["state"] != "open")])
            raise _wrong(model, *key, f"is {'stale' if now['stale'] else state}: {why}")
        is_repaired = key in planned and state == "success" and not (now["stale"] and key in left_out)
        if is_repaired and (newer := outdated_input(model, table, tick, shown)):
            raise _wrong(model, *key, f"was repaired without the newest {newer}")
    model.counts["repaired ticks"] += len(planned)


def _is_ended_by_its_job(model: Model, table: str, state: str) -> bool:
    """Return whether a job's own keys explain the end of a repair's run: its time limits, or its next tick."""
    spec = model.jobs[table].spec
    if state in ("cancelled", "cancelled_after_task", "overlap_cancelled"):
        return spec.overlap == "cancel_previous"
    return state == "failed" and not spec.extras.keys().isdisjoint(("behavior.timeout", "behavior.queue_timeout"))


def _with_those_below(
    model: Model, shown: Shown, left_out: Iterable[tuple[str, int]], *, may_be_stale: Container[tuple[str, int]]
) -> set[tuple[str, int]]:
    """Return the ticks that are left out, and those without a success that wait for them.

    may_be_stale: successful ticks that count too, if they have read one of these and it is stale.
    """
    found = set(left_out)
    for (table, tick), now in shown.items():  # jobs come after those that they name, and ticks in their order
        job = model.jobs[table]
        above = [(need.table, at) for need in job.spec.needs for at in model.inputs(job.spec, tick, need.table)]
        above += [(one.table, tick) for one in model.followed(table, tick)[1:]]
        if job.spec.past or job.spec.catch_up:
            above += [(table, at) for at in model.between(table, -NEVER, tick - 1)]
        if now["state"] == "success":
            above = [key for key in above if (table, tick) in may_be_stale and key in shown and shown[key]["stale"]]
        if not found.isdisjoint(above):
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
