"""The jobs whose data is incomplete because of the gaps of another job.

If no run of `orders` has covered 28 to 30 September, the weekly report of that week has succeeded without these days.
So has each job below the report, as far as its own windows have these days.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Iterable
from datetime import date
from functools import partial
from typing import Final, NamedTuple

from agent.days.gaps.finder import GapFinder
from agent.jobspec.coverage.gaps import Gaps
from agent.jobspec.data_windows import Bounds, DataWindows
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of, record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import FOR_EVER
from agent.runtable.rows.tick_rows import Ranges, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.jobs.catalog import Catalog
from agent.util.graphs import breadth_first
from agent.util.pacing import Steps, in_slices, paced
from agent.util.recent import Recent
from agent.util.time_sets import Periods, touching
from agent.util.timestamps import moment

log: Final = logging.getLogger("agent.service.gaps.readers")

SEARCHES_KEPT: Final = 5000  # P12: in memory


class Affected(NamedTuple):
    """A job below some gaps that lacks their data too.

    Attributes:
        since_ms: the start of the first gap that it lacks.
        has_read: one of its ticks has succeeded without that data. Otherwise it runs after the job with the gaps, and
            has no tick for them either.
    """

    path: str
    since_ms: int
    has_read: bool


class FirstGap(NamedTuple):
    """The start of the first gap in the data of a job, and its day in the time zone of the gap."""

    start_ms: int
    day: date


class GapReaders:
    """Follows gaps downstream. It applies no rights."""

    def __init__(self, catalog: Catalog, finder: GapFinder) -> None:
        self._catalog = catalog
        self._finder = finder
        self._first_reads = Recent[tuple[DataWindows, Periods, Gaps], int](SEARCHES_KEPT)

    async def below(self, path: str, gaps: Gaps) -> AsyncGenerator[Affected]:
        """Yield the jobs that lack data because of the gaps of the job `path`, the nearest first."""
        table = self._catalog.table
        queue = [job_of(path)]
        seen = set(queue)
        for upstream in queue:  # grows in the loop
            async for key in in_slices(job_links.downstreams(table, upstream)):
                if key in seen:
                    continue
                seen.add(key)
                affected = await self._affected(key, path, gaps)
                if affected is not None:
                    queue.append(key)
                    yield affected

    async def first_gaps(self, paths: Iterable[str]) -> dict[str, FirstGap]:
        """Return the first gap that each of some jobs has or has read. The result also has the jobs above them."""
        with_upstreams = breadth_first(paths, partial(job_links.upstream_paths, self._catalog.table))
        jobs = [path async for path in in_slices(with_upstreams)]
        gaps_by_job = await self._finder.find(jobs)
        first: dict[str, FirstGap] = {}

        def note(path: str, gaps: Gaps, start_ms: int) -> None:
            if path not in first or start_ms < first[path].start_ms:
                first[path] = FirstGap(start_ms, first_day(gaps, start_ms))

        async for path, of_job in in_slices(gaps_by_job.items()):
            for gaps in of_job:
                first_start_ms, _end_ms = gaps.periods[0]
                note(path, gaps, first_start_ms)
                async for affected in self.below(path, gaps):
                    note(affected.path, gaps, affected.since_ms)
        return first

    async def _affected(self, key: JobKey, origin: str, gaps: Gaps) -> Affected | None:
        """Return how a job is affected by the gaps of the job `origin` above it, or None if it is not."""
        table = self._catalog.table
        path = path_of(key)
        successes = _successes(record_of(table, key).states)
        if not successes:
            return None
        first_start_ms, _end_ms = gaps.periods[0]
        _after_ms, last_success_ms = successes[-1]
        if job_links.may_be_build(table, key):  # each of its runs reads all earlier data
            return Affected(path, first_start_ms, has_read=True) if last_success_ms > first_start_ms else None

        windows = await self._catalog.windows(*key)
        if windows is None:
            return None
        try:
            read_ms = await self._first_read_gap(windows, successes, gaps)
        except (ValueError, OverflowError) as error:  # its runs fail with the reason
            log.debug("the windows of a reader are unknown", extra={"job": path, "error": str(error)})
            return None
        shared = shared_gaps(table, path, gaps) if origin in job_names.followed_jobs(table, path) else ()
        since_ms = min([read_ms, *(start_ms for start_ms, _end_ms in shared)])
        return None if since_ms == FOR_EVER else Affected(path, since_ms, has_read=read_ms != FOR_EVER)

    async def _first_read_gap(self, windows: DataWindows, successes: Periods, gaps: Gaps) -> int:
        """Return the result of `_search_first_read`. It is kept, because many readers have the same schedule."""
        question = (windows, successes, gaps)
        known = self._first_reads.get(question)
        if known is None:
            known = self._first_reads.put(question, await paced(_search_first_read(windows, successes, gaps)))
        return known


def first_day(gaps: Gaps, start_ms: int) -> date:
    """Return the day on which one of some gaps begins. It is never before the first day that their command names."""
    return max(moment(start_ms).astimezone(gaps.zone).date(), gaps.data.first)


def shared_gaps(table: Table, follower: str, gaps: Gaps) -> Periods:
    """Return the gaps of a job that its follower has too: those that end after the follower's first success."""
    successes = _successes(record_of(table, job_of(follower)).states)
    if not successes:
        return ()
    began_after_ms, _through_ms = successes[0]
    _start_ms, last_end_ms = gaps.periods[-1]
    return touching(gaps.periods, began_after_ms, last_end_ms)


def _successes(states: Ranges) -> Periods:
    """Return the ranges of a tick record that have succeeded. Each has the ticks after its start and up to its end."""
    return tuple((span.after_ms, span.through_ms) for span in states.within() if span.state is TickState.SUCCESS)


def _search_first_read(windows: DataWindows, successes: Periods, gaps: Gaps) -> Steps[int]:
    """Return the start of the first gap that a successful tick's window overlaps, or FOR_EVER. Raises ValueError."""
    _after_ms, last_success_ms = successes[-1]
    # The gap of a job without a window is the span of its tick, which has its end and lacks its start.
    shift_ms = 1 if gaps.by_tick else 0
    for start_ms, end_ms in gaps.periods:
        series = windows.spans_overlapping(start_ms + shift_ms, end_ms + shift_ms, last_success_ms)
        if any(_has_success(windows, ticks, successes) for ticks in series):
            return start_ms
        yield
    return FOR_EVER


def _has_success(windows: DataWindows, ticks: Bounds, successes: Periods) -> bool:
    """Return whether one of the ticks from a first to a last one is in a successful range."""
    first_ms, last_ms = ticks
    for after_ms, through_ms in touching(successes, first_ms - 1, last_ms):
        if windows.timeline.bounds(max(after_ms, first_ms - 1), min(through_ms, last_ms)) is not None:
            return True
    return False
