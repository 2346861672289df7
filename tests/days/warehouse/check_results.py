"""The checks of what prime shows: a success has its data, and a gap is no success (P13)."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from tests.days.warehouse.api import Api
from tests.days.warehouse.check_starts import runs_of
from tests.days.warehouse.model import NEVER, Job, Model, Wrong
from tests.days.warehouse.timetables import ms_of, short

GREEN: Final = "what is shown as successful is in the warehouse"
REVISED: Final = "a revision outdates its ticks"
GAPS: Final = "each gap in the warehouse is shown"

Shown = dict[tuple[str, int], Any]  # the range of the tick record, by table and tick


async def check_runs(model: Model, api: Api) -> None:
    """Raise Wrong for a successful run that has not written all its data."""
    for run_id in list(model.unchecked):
        load = model.loads[run_id]
        if load.working:
            continue
        state = "" if load.complete or load.vouched else (await api("showRun", run=run_id))["run"]["state"]
        if state == "success" and not (load.complete or load.vouched):
            text = f"{load} is a success, and has written {sorted(load.loaded) or 'nothing'}"
            raise Wrong(GREEN, f"{text} of {list(load.listed)}" if load.listed else text, load.table)
        if state not in ("queued", "running"):
            del model.unchecked[run_id]


async def check_repeated(model: Model, api: Api, run: Any) -> None:
    """Raise Wrong if prime has let a user start an unsuccessful run again, although a later one has made it good."""
    load = model.loads[run["id"]]
    if run["state"] == "success" or load.run in model.manual or model.partition(load.table, load.tick).since == NEVER:
        return
    others = [one for one in await runs_of(model, api, load.table, load.tick) if one["id"] != load.run]
    later = [one["state"] for one in others if ms_of(one["created_at"]) > ms_of(run["finished_at"])]
    if set(later) == {"success"}:
        raise Wrong("no run writes over its repair", f"{load} runs again", load.table)


class Records:
    """The tick records of all jobs."""

    def __init__(self, model: Model, api: Api) -> None:
        self._model, self._api = model, api
        self._explained: set[tuple[str, int, str]] = set()

    async def look(self) -> None:
        """Raise Wrong unless the records have exactly the ticks of the model, and agree with the data."""
        model = self._model
        active = [*await self._api.runs(state="queued"), *await self._api.runs(state="running")]
        unfinished = {(model.named(run["job"]).table, ms_of(run["scheduled_at"])) for run in active}
        shown = await ticks_of(model, self._api)
        for (table, tick), one in shown.items():
            await self._check(table, tick, one["state"], (table, tick) in unfinished)
            if one["state"] == "success" and not one["stale"]:
                self._check_fresh(model.jobs[table], tick, shown)
            model.counts["looks at outdated ticks"] += one["state"] == "success" and is_revised(model, table, tick)

    def _check_fresh(self, job: Job, tick: int, shown: Shown) -> None:
        never_stale = job.paused(-NEVER, NEVER, "external", "deleted") or not all(
            spec.needs_all and (spec.needs, spec.window, spec.past) == (job.spec.needs, job.spec.window, job.spec.past)
            for _since, spec in job.versions
        )
        if not self._model.dismissed and is_revised(self._model, job.table, tick):
            raise Wrong(REVISED, f"{job.table}[{short(tick)}] is from an earlier revision, and is not stale", job.table)
        newer = "" if never_stale or self._model.dismissed else outdated_input(self._model, job.table, tick, shown)
        if newer:
            text = f"{job.table}[{short(tick)}] has not read the newest {newer}, and is not stale"
            raise Wrong("outdated data is shown", text, job.table, *job.spec.upstreams)

    async def _check(self, table: str, tick: int, state: str, is_unfinished: bool) -> None:
        is_there, name = self._model.partition(table, tick).is_there, f"{table}[{short(tick)}]"
        tables = [job.table for job in self._model.followed(table, tick)]
        if state == "success" and not is_there:
            raise Wrong(GREEN, f"{name} is a success without its data", *tables)
        if state == "running" and not is_unfinished:
            raise Wrong(GAPS, f"{name} is running without an unfinished run", *tables)
        if state != "success" and is_there and (table, tick, state) not in self._explained:
            if all(run["state"] == "success" for run in await runs_of(self._model, self._api, table, tick)):
                raise Wrong("a success stays a success", f"{name} is {state}", *tables)
            self._explained.add((table, tick, state))


def is_revised(model: Model, table: str, tick: int) -> bool:
    """Return whether a revision has outdated what a task has written for a tick, in whichever time zone."""
    job, load = model.jobs[table], model.partition(table, tick).last
    if load is None or load.vouched or job.paused(-NEVER, NEVER, "external", "deleted"):
        return False
    replaced = any(
        model.partition(table, later).tried < NEVER or model.partition(table, later).since < NEVER
        for later in model.between(table, tick, NEVER)
    )
    if replaced and not all(spec.needs_all for _since, spec in job.versions):
        return False
    oldest = min((load.versions[item] for item in load.loaded), default=NEVER)
    specs = [spec for _since, spec in job.versions if spec.version >= oldest]
    dates = [new.revision_since for old, new in pairwise(specs) if old.revision != new.revision]
    return any(day is None or tick >= ms_of(f"{day}T05:00:00Z") for day in dates)


def outdated_input(model: Model, table: str, tick: int, shown: Shown) -> str:
    """Return a successful input that was written after a tick had read it, or that a revision has outdated; else ""."""
    load = model.partition(table, tick).last
    if load is None or load.vouched:
        return ""
    for item in sorted(load.loaded):
        for key, written in load.read[item].items():
            is_build = any(spec.is_build_for(load.spec) for _since, spec in model.jobs[key[0]].versions)
            is_newer = model.partition(*key).written > written and not is_build  # `tests/days` judges builds
            is_newer |= bool(written) and shown.get(key, {}).get("stale", False) and is_revised(model, *key)
            if (
                is_newer
                and not model.jobs[key[0]].paused(-NEVER, NEVER, "deleted")
                and shown[key]["state"] == "success"
            ):
                return f"{key[0]}[{short(key[1])}]"
    return ""


async def ticks_of(model: Model, api: Api) -> Shown:
    """Return what prime shows of the past ticks of all applied jobs. Raises Wrong if it has other ticks."""
    applied = [job for job in model.jobs.values() if not job.paused(model.now(), NEVER, "deleted")]
    return {(job.table, tick): one for job in applied for tick, one in sorted((await _record(model, api, job)).items())}


async def _record(model: Model, api: Api, job: Job) -> dict[int, Any]:
    past, found = model.between(job.table, -NEVER, model.now()), {}
    tables = [job.table, *(spec.after for _since, spec in job.versions)]
    for shown in (await api("getTickRecord", {"limit": 1000}, job=job.name))["ranges"]:
        first, last = ms_of(shown["first"]), ms_of(shown["last"])
        ticks = model.between(job.table, first - 1, last)
        if first == last and not ticks and await runs_of(model, api, job.table, first):
            continue  # a user has imported or replayed a time that is no tick
        if (ticks[:1], ticks[-1:], len(ticks)) != ([first], [last], shown["count"]):
            text = (
                f"{job.table} has {shown['count']} from {short(first)} to {short(last)}, not {list(map(short, ticks))}"
            )
            raise Wrong("the past ticks are those of their time", text, *tables)
        found |= dict.fromkeys(ticks, shown)
    if hidden := [short(tick) for tick in past if tick not in found]:
        raise Wrong(GAPS, f"the record of {job.table} lacks {hidden}", *tables)
    return found
