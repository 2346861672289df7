"""The check at the end of each seed: each repair is safe, ends, and shows what it leaves."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any, Final

from tests.days.warehouse.api import Api
from tests.days.warehouse.check_results import Shown, ticks_of
from tests.days.warehouse.model import Model, Wrong
from tests.days.warehouse.timetables import HOUR, moment, ms_of, short

RULE: Final = "a repair is safe and ends"
ROUNDS_MAX: Final = 4  # repairs of everything, one after the other
HOURS_MAX: Final = 200  # for the work that runs, and then for the repair
EVERYTHING: Final = {"stale": True, "older": True, "parallel": 20}
FAILED: Final = ("failed", "upstream_failed", "blocked", "input_skipped", "marked_failed", "outage", "failures")


async def until_idle(model: Model, api: Api | None = None) -> None:
    """Wait until no task is at work. api: nor a hook, so the moment between two tasks of a catch-up does not count."""
    for _ in range(HOURS_MAX):
        instances = [one for run in await api.runs(state="running") for one in run["instances"]] if api else []
        has_hook = any(one["state"] == "running" and one["hook_type"] != "sensor" for one in instances)
        if not (has_hook or any(load.working for load in model.loads.values())):
            return
        await asyncio.sleep(HOUR / 1000)


async def check(model: Model, api: Api, start: Callable[[dict[str, Any]], Awaitable[Any]]) -> None:
    """Repair everything until no tick is left to run that was due at first, and count the repairs. Raises Wrong."""
    began = model.now()
    for number in range(1, ROUNDS_MAX + 1):
        await _check_one(model, api, await start(EVERYTHING))
        shown, plan = await ticks_of(model, api), (await api("planRepair", EVERYTHING))["plan"]
        wrong = {key: now for key, now in shown.items() if key[1] <= began and _is_wrong(model, key, shown)}
        known = _by_tick(model, plan["ticks"] + plan["left_out"])
        for key in wrong.keys() - known.keys():
            raise _wrong(model, *key, f"is {wrong[key]['state']}, and no repair knows of it")
        model.counts["ticks left by the first repair"] += len(wrong) * (number == 1)
        if all(tick > began for _table, tick in _by_tick(model, plan["ticks"])):
            model.counts[f"seeds that need {number} repairs"] += 1
            return
    model.counts[f"seeds that need more than {ROUNDS_MAX} repairs"] += 1
    model.tell("", f"no repair runs these: {plan['ticks']}")


async def check_backfill(model: Model, api: Api, start: Callable[[dict[str, Any]], Awaitable[Any]]) -> None:
    """Backfill the days before the first apply, whose ticks mostly have never run."""
    day = moment(min(job.versions[0][0] for job in model.jobs.values())).date()
    days = {"from": str(day - timedelta(days=4)), "to": str(day)}
    before = model.counts["repaired ticks"]
    await _check_one(model, api, await start({"backfill": days, "older": True, "parallel": 20}))
    model.counts["backfilled ticks"] += model.counts["repaired ticks"] - before
    model.counts["repaired ticks"] = before


async def _check_one(model: Model, api: Api, response: Any) -> None:
    """Wait for the end of all repairs (P1). This one may have run only planned ticks, and each once (P2)."""
    planned = _by_tick(model, response["plan"]["ticks"])
    await _until_ended(model, api, response["repair"])
    for replay in (await api("listReplays", {"limit": 1000}))["replays"]:
        if replay["repair"] and not replay["finished_at"]:
            await _until_ended(model, api, (await api("showRepair", repair=replay["repair"]))["repair"])
    await until_idle(model, api)
    for key in planned.keys() - (await ticks_of(model, api)).keys():
        raise _wrong(model, *key, "is planned, and is no tick of that job")
    parts = response["repair"]["replays"] if response["repair"] else ()
    runs = [run for part in parts for run in await api.runs(replay=part)]
    for key, count in Counter((model.named(run["job"]).table, ms_of(run["scheduled_at"])) for run in runs).items():
        if count > 1 or key not in planned:
            raise _wrong(model, *key, f"has got {count} runs" if key in planned else "has run, and was not planned")
    model.counts["repaired ticks"] += len(runs)


def _is_wrong(model: Model, key: tuple[str, int], shown: Shown) -> bool:
    """Return whether a tick is failed, missed or stale, and not closed."""
    now = shown[key]
    if now["dismissed"] or _is_replaced(model, key, shown):
        return False
    return bool(now["stale"]) if now["state"] == "success" else now["state"] in FAILED


def _is_replaced(model: Model, key: tuple[str, int], shown: Shown) -> bool:
    """Return whether a later success has closed a tick, because its job needs only its latest one.

    The tick stays closed if the later one runs again and is skipped.
    """
    table, tick = key
    later = {at: shown[table, at]["state"] for at in model.between(table, tick, model.now()) if (table, at) in shown}
    written = {load.tick for load in model.loads.values() if load.table == table and load.complete}
    has_success = "success" in later.values() or any(later.get(at) == "skipped" for at in written)
    return has_success and not model.jobs[table].spec.needs_all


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
