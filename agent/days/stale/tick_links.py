"""The walk from changed ticks down to the ticks that have read them, directly or not (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from agent.jobspec.reads import Reader, early_readers, horizon, readers
from agent.jobspec.timeline import Bounds
from agent.lineage import job_links
from agent.lineage.builds import newest_tick
from agent.lineage.changes import depends_on_past
from agent.lineage.job_keys import path_of
from agent.lineage.times import TimeSpan
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, Ranges, Span, TickState
from agent.runtable.table import Table

log = logging.getLogger("agent.service.stale.tick_links")

ReadJob = Callable[[JobKey], Awaitable[Reader | None]]
"""Returns an applied job with those above it, or None. Raises BlobError."""

_Search = Callable[[Reader, JobKey, int, int, int], list[Bounds]]

MattersAfter = Callable[[JobKey, int], bool]
"""Returns whether a job has any tick of interest after a time."""


class Cause(Enum):
    """What has happened to the ticks at which a walk begins."""

    STALE = auto()  # they have become stale, and their data is as before
    NEW = auto()  # the schedule has given them their first data
    RENEWED = auto()  # they were stale, and have run again
    CHANGED = auto()  # any other change, such as a mark, or another run of a fresh tick


class JobSpan(NamedTuple):
    """The ticks of a job after one time and up to another."""

    key: JobKey
    after_ms: int
    through_ms: int

    @property
    def times(self) -> TimeSpan:
        """The two times, without the job."""
        return TimeSpan(self.after_ms, self.through_ms)


def parts(
    ranges: Ranges, after_ms: int = NEVER, through_ms: int = FOR_EVER, *, inside: bool = True
) -> Iterator[TimeSpan]:
    """Yield the parts of a span of time that the ranges cover. With `inside=False`, yield the gaps instead."""
    for span in ranges.within(after_ms, through_ms):
        is_covered = span.state is not TickState.NONE
        if is_covered == inside:
            yield TimeSpan(span.after_ms, span.through_ms)


class TickLinks:
    """The links between the ticks of the applied jobs.

    It caches each job at its first use and misses later applies, so make a new one for each request or pass.
    """

    def __init__(self, table: Table, read: ReadJob, *, all_rules: bool = True) -> None:
        """With `all_rules=False`, only direct dependencies link ticks, as in the releases that knew no builds."""
        self._table = table
        self._read = read
        self._all_rules = all_rules
        self._jobs: dict[JobKey, Reader] = {}
        self._reading_cache: dict[Hashable, list[TimeSpan]] = {}

    async def job(self, key: JobKey) -> Reader | None:
        """Return a job with its upstream jobs, or None if it is not applied. Raises BlobError."""
        if key in self._jobs:
            return self._jobs[key]
        job = await self._read(key)
        if job is None:
            return None
        if not self._all_rules:  # as in releases without builds, only direct dependencies count
            job = Reader(job.own, job.links, all_rules=False)
        self._jobs[key] = job
        return job

    async def readers_of_build(self, key: JobKey) -> dict[JobKey, Reader]:
        """Return the downstream jobs that treat the job `key` as a build, directly or through other builds."""
        if not job_links.may_be_build(self._table, key):
            return {}
        found = {}
        for downstream in self._jobs_below(key):
            job = await self.job(downstream)
            if job is not None and key in job.builds:
                found[downstream] = job
        return found

    async def walk(
        self,
        starts: Iterable[JobSpan],
        matters_after: MattersAfter,
        visit: Callable[[JobSpan], Awaitable[Iterable[TimeSpan]]],
        cause: Cause = Cause.STALE,
    ) -> None:
        """Visit the ticks that read some changed ticks, then the ticks that read those, and so on, each at most once.

        With `depends_on_past`, all later ticks of the same job count as readers of a tick.

        Args:
            starts: the changed ticks. One of them is visited only if it reads another.
            matters_after: a quick test that lets the walk skip a job.
            visit: gets some ticks, and returns those among them below which the walk continues.
            cause: what has happened to `starts`. All ticks below them have only become stale.
        """
        self._reading_cache.clear()  # later ticks may be due by now
        queue = deque((span, cause) for span in starts)
        visited: dict[JobKey, Ranges] = {}

        async def visit_once(key: JobKey, times: TimeSpan) -> None:
            """Visit the ticks of a job in a span that the walk has not seen yet, and queue what `visit` returns."""
            seen = visited.get(key, Ranges())
            for unseen in parts(seen, *times, inside=False):
                for onward in await visit(JobSpan(key, *unseen)):
                    queue.append((JobSpan(key, *onward), Cause.STALE))
            visited[key] = seen.put(Span(*times, TickState.STALE))

        while queue:
            changed, cause = queue.popleft()
            for span in await self._readers(changed, matters_after, cause):
                await visit_once(span.key, span.times)

    async def readers(self, changed: JobSpan, matters_after: MattersAfter, cause: Cause) -> list[JobSpan]:
        """Return the ticks that read some changed ticks directly, or through builds. `walk` has the arguments."""
        self._reading_cache.clear()  # later ticks may be due by now
        return await self._readers(changed, matters_after, cause)

    async def _readers(self, changed: JobSpan, matters_after: MattersAfter, cause: Cause) -> list[JobSpan]:
        found = []
        if depends_on_past(self._table, changed.key) and matters_after(changed.key, changed.after_ms + 1):
            found += [JobSpan(changed.key, *times) for times in await self._later_ticks(changed)]
        if cause is Cause.STALE and self._all_rules and job_links.is_written_build(self._table, changed.key):
            return found  # `_is_concerned` would reject each reader, and a family has hundreds
        for key in self._jobs_below(changed.key):
            found += [JobSpan(key, *times) for times in await self._outdated_ticks(key, changed, cause, matters_after)]
        return found

    def _jobs_below(self, key: JobKey) -> list[JobKey]:
        """Return the jobs that can read a job, directly or through builds."""
        return job_links.across_builds(self._table, key, job_links.downstreams)

    async def _later_ticks(self, changed: JobSpan) -> list[TimeSpan]:
        """Return the ticks that build on some changed ticks of their own job, as one span or none.

        With `depends_on_past`, a change of 3 March concerns all ticks from 4 March until now.
        """
        job = await self.job(changed.key)
        if job is None:
            return []
        now_ms = self._table.rows.time_ms
        bounds = job.own.timeline.bounds(changed.after_ms, min(changed.through_ms, now_ms))
        if bounds is None:
            return []
        first_ms, _last_ms = bounds
        return [TimeSpan(first_ms, now_ms)] if first_ms < now_ms else []

    async def _outdated_ticks(
        self, key: JobKey, changed: JobSpan, cause: Cause, matters_after: MattersAfter
    ) -> list[TimeSpan]:
        """Return the past ticks of the downstream job `key` that a change of some upstream ticks outdates.

        A reader is usually due after its input. But a report at 02:00 can wait for the load at 03:00, so the last tick
        before the change is considered too. So are the ticks that ran before any upstream tick had their data.

        `matters_after` returns whether a job has any tick of interest after a time.
        """
        has_later_ticks = matters_after(key, changed.after_ms)
        if not has_later_ticks and not matters_after(key, NEVER):  # it has no such tick at all
            return []

        await asyncio.sleep(0)  # what follows can take milliseconds
        try:
            job = await self.job(key)
            if job is None or not _is_concerned(job, changed.key, cause):
                return []
            # An earlier tick that has data may have run when the upstream schedule did not have these ticks yet.
            has_waited = cause is Cause.NEW and not job.reads_late
            if not has_later_ticks and (has_waited or not _earlier_tick_can_read(job, changed)):
                return self._reading_ticks(job, changed, early_readers) if job.reads_late else []
            found = self._reading_ticks(job, changed, readers)
            # A job that rebuilds all its data is also outdated by other data in an old tick.
            if job.reads_all_earlier and cause is not Cause.STALE:
                found = found + self._from_newest_success(key, job, changed)
        except ValueError as error:
            log.warning("the stale ticks of a job cannot be computed", extra={"job": path_of(key), "error": str(error)})
            return []
        return found

    def _reading_ticks(self, job: Reader, changed: JobSpan, search: _Search) -> list[TimeSpan]:
        """Return the past ticks of a job that read some changed upstream ticks.

        The result is cached, because many jobs have the same window, schedule and path to the upstream job.
        """
        upstream = changed.key
        path: Hashable = job.links.get(upstream)
        if upstream in job.behind_builds:  # it is read through builds, so the result depends on these too
            path = (upstream, job.own.latest, *job.links, *job.builds)
        cache_key = (search, job.own, job.own.latest, job.awaits_open_window, path, changed.times)

        spans = self._reading_cache.get(cache_key)
        if spans is None:
            found = search(job, upstream, changed.after_ms, changed.through_ms, self._table.rows.time_ms)
            spans = [TimeSpan(_span_start_ms(job, first_ms), last_ms) for first_ms, last_ms in found]
            self._reading_cache[cache_key] = spans
        return spans

    def _from_newest_success(self, key: JobKey, job: Reader, changed: JobSpan) -> list[TimeSpan]:
        """Return the ticks from the newest success on, for a job that reads the whole history of the changed job.

        If the load of 1 March runs again on 6 March, the build of 6 March is outdated. The list is empty if the newest
        success was due before the changed ticks.
        """
        newest_ms = newest_tick(self._table, key, job.own.timeline)
        if newest_ms is None or not _can_read(job, newest_ms, changed):
            return []
        through_ms = max(newest_ms, self._table.rows.time_ms)
        return [TimeSpan(_span_start_ms(job, newest_ms), through_ms)]


def _span_start_ms(job: Reader, tick_ms: int) -> int:
    """Return the time after which the span of a tick begins. That is the previous tick, so that spans have no gaps."""
    return job.own.timeline.previous_ms(tick_ms) or tick_ms - 1


def _is_concerned(job: Reader, upstream: JobKey, cause: Cause) -> bool:
    """Return whether what has happened to ticks of an upstream job can outdate ticks of this job.

    The nightly run of a build, or its repair, outdates no daily report. A report turns stale with the load of its day.
    """
    if upstream not in job.builds:
        return job.reads_job(upstream)
    if cause is Cause.CHANGED:  # a tick of the build was marked, or has run again although it was fresh
        return True
    if cause is Cause.STALE:  # the build has only become stale, perhaps for another day
        return False
    return job.reads_all_earlier  # the build has new data, and this job reads all of it


def _earlier_tick_can_read(job: Reader, changed: JobSpan) -> bool:
    """Return whether the last tick of a job before some changed upstream ticks is late enough to read any of them."""
    tick_before_ms = job.own.timeline.latest_ms(changed.after_ms)
    return tick_before_ms is not None and _can_read(job, tick_before_ms, changed)


def _can_read(job: Reader, tick_ms: int, changed: JobSpan) -> bool:
    """Return whether a tick of a job is late enough to read any of the changed upstream ticks."""
    reads_until_ms = horizon(job, changed.key, tick_ms)
    return reads_until_ms > changed.after_ms
