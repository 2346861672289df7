"""Which days of data a job with `needs_ticks: latest` holds, whichever of its ticks has built them.

A backfill loads 1 to 30 March, and then dbt runs once. Only one of its ticks has succeeded, but it holds all 30 days.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from datetime import date
from enum import StrEnum
from functools import lru_cache
from typing import Final, NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.tables.ledgers import Ledgers
from agent.jobspec.data_windows import Bounds, DataWindows
from agent.jobspec.timeline import Timeline
from agent.lineage import job_links
from agent.lineage.compared_jobs import compares_data
from agent.lineage.job_keys import applied_job, has_record, record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.ticks.tick_data import Reading, changed_at
from agent.util.time_sets import overlaps, union

TICKS_MAX: Final = 1500  # P12: of one source on one day. With more, the day counts as changed whenever its job has


class DayData(StrEnum):
    """The state of one day's data, the worst first."""

    MISSING = "missing"
    STALE = "stale"
    RUNNING = "running"
    UNLOADED = "unloaded"
    GAP = "gap"
    COMPLETE = "complete"
    NONE = "none"


_WORST_FIRST: Final = list(DayData)


class TickDay(NamedTuple):
    """One day of a job by its own ticks. span: the first and the last of them."""

    state: DayData
    span: Bounds | None
    is_blocked: bool


class HeldDay(NamedTuple):
    """One day of a job's data.

    Attributes:
        since_index: the log index since which complete data is there.
        tick_ms: the last tick that loads it.
        is_outdated: an out-of-date dbt model of the job covers it.
        is_undated: it comes only from tables that each run replaces, and which have no days of their own.
        awaits_load: it is complete only in a part of the sources, and the load of the day is not yet due.
        is_blocked: it is missing only because upstream data is missing.
    """

    state: DayData
    since_index: int = 0
    tick_ms: int = NEVER
    is_outdated: bool = False
    is_undated: bool = False
    awaits_load: bool = False
    is_blocked: bool = False


ReadTicks = Callable[[JobKey], Awaitable[tuple[DataWindows, list[TickDay]]]]


class BuildDays:
    """The days of the builds in one request. Its methods raise ValueError, BlobError and Refusal."""

    def __init__(self, finder: OpenTickFinder, ledgers: Ledgers, days: Sequence[date], read_ticks: ReadTicks) -> None:
        self._finder = finder
        self._table = finder.table
        self._ledgers = ledgers
        self._days = days
        self._read_ticks = read_ticks
        self._known: dict[JobKey, list[HeldDay]] = {}

    async def of(self, job: JobKey) -> list[HeldDay]:
        """Return the days of a job. One without days of data, such as a load with a cursor, has none."""
        if job not in self._known:
            self._known[job] = []  # ends a circle
            try:
                self._known[job] = await self._read(job)
            except Exception:
                del self._known[job]  # the next build below it must not look complete
                raise
        return self._known[job]

    async def _read(self, job: JobKey) -> list[HeldDay]:
        if not applied_job(self._table, job) or not has_record(self._table, job):
            return []
        await asyncio.sleep(0)
        windows, own = await self._read_ticks(job)
        if job_links.may_be_build(self._table, job):
            return await self._of_build(job, windows, own)
        if windows.latest or not windows.has_length:
            return []
        return [self._loaded(job, windows.timeline, day) for day in own]

    def _loaded(self, job: JobKey, timeline: Timeline, day: TickDay) -> HeldDay:
        if day.state is not DayData.COMPLETE or day.span is None:
            return HeldDay(day.state)
        ticks = _ticks(timeline, day.span)
        if len(ticks) < TICKS_MAX:
            index = changed_at(self._table, job, ticks, self._last_builds_below(job))
        else:
            index = self._table.changed.get(job, 0)
        return HeldDay(DayData.COMPLETE, index, day.span[1])

    def _last_builds_below(self, job: JobKey) -> list[Reading] | None:
        """Return when the builds below a job with `compare_data` last read it. None: the job lacks that key."""
        if not compares_data(self._table, job):
            return None
        records = (record_of(self._table, below) for below in job_links.downstreams(self._table, job))
        return [Reading(began, max(began, ended)) for record in records for began, ended in record.builds[-1:]]

    async def _of_build(self, job: JobKey, windows: DataWindows, own: list[TickDay]) -> list[HeldDay]:
        upstreams = [await self.of(upstream) for upstream in job_links.upstreams(self._table, job)]
        sources = [days for days in upstreams if days]
        held: list[HeldDay]
        if sources:
            held = []
            for day, same_day in zip(self._days, zip(*sources, strict=True), strict=True):
                _start_ms, end_ms = windows.period(day, day)
                held.append(self._built(job, _together(same_day, is_over=end_ms <= self._finder.now_ms)))
        elif job_links.is_written_build(self._table, job):
            held = [self._without_sources(job, day)._replace(is_undated=not windows.has_length) for day in own]
        else:
            return []
        return await self._with_outdated_models(job, windows, _with_own_trouble(held, own))

    def _without_sources(self, job: JobKey, day: TickDay) -> HeldDay:
        """Return a day of a job whose sources prime does not load. A success on 5 March also holds the days before."""
        if day.span is not None and day.span[1] <= self._finder.succeeded_ms("/".join(job)):
            return self._built(job, HeldDay(DayData.COMPLETE, tick_ms=day.span[1]))
        return HeldDay(day.state, is_blocked=day.is_blocked)

    def _built(self, job: JobKey, source: HeldDay) -> HeldDay:
        """Return what a build has made of one day of its sources."""
        if source.state is not DayData.COMPLETE:
            return source._replace(is_blocked=source.state is DayData.MISSING)
        key = "/".join(job)
        record = self._table.rows.records[key]
        for began, ended in record.builds:
            if began >= max(source.since_index, record.revised_index):
                return source._replace(since_index=ended)
        if missing := self._finder.open_ticks(key):
            return HeldDay(DayData.MISSING, is_blocked=all(ticks.is_blocked for ticks in missing))
        was_built_before = source.tick_ms <= self._finder.succeeded_ms(key)
        return HeldDay(DayData.STALE if was_built_before else DayData.RUNNING)

    async def _with_outdated_models(self, job: JobKey, windows: DataWindows, held: list[HeldDay]) -> list[HeldDay]:
        standing = await self._ledgers.of_job(job)
        lacking = {model.days for model in standing.outdated.values()} if standing is not None else set()
        lacks_all_days = () in lacking
        lacking_time = union(*lacking)
        found = []
        for day, one in zip(self._days, held, strict=True):
            is_covered = lacks_all_days or overlaps(lacking_time, *windows.period(day, day))
            if is_covered and one.state in (DayData.COMPLETE, DayData.STALE):
                one = HeldDay(DayData.STALE, is_outdated=True, is_undated=one.is_undated, awaits_load=one.awaits_load)
            found.append(one)
        return found


def _together(sources: Sequence[HeldDay], *, is_over: bool) -> HeldDay:
    """Return one day of several sources: the worst state, and the last change. is_over: the day has ended.

    On 5 March, a table of products was replaced this morning, and the orders of that day come tomorrow. The day then
    awaits its load. A day that has ended needs only one of its loads, because another may be weekly, or have ended.
    """
    state = min((one.state for one in sources), key=_WORST_FIRST.index)
    lacking = [one.state is DayData.NONE or one.awaits_load for one in sources if not one.is_undated]
    awaits_load = any(lacking) and (all(lacking) or not is_over)
    return HeldDay(
        state,
        max(one.since_index for one in sources),
        max(one.tick_ms for one in sources),
        is_undated=not lacking,
        awaits_load=awaits_load and state is DayData.COMPLETE,
    )


def _with_own_trouble(held: list[HeldDay], own: list[TickDay]) -> list[HeldDay]:
    """Keep a failed tick of a build visible. A stale one too, unless a day of its sources shows why it is stale."""
    is_explained = any(day.state in (DayData.MISSING, DayData.STALE) for day in held)
    kept = {DayData.MISSING} if is_explained else {DayData.MISSING, DayData.STALE}
    return [
        HeldDay(ticks.state, is_blocked=ticks.is_blocked) if ticks.state in kept else day
        for day, ticks in zip(held, own, strict=True)
    ]


@lru_cache(maxsize=500)
def _ticks(timeline: Timeline, span: Bounds) -> tuple[int, ...]:
    return timeline.listed(span[0] - 1, span[1], TICKS_MAX)
