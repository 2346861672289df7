"""The walk from some ticks to those that read them, and on (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from agent.jobspec.reads import Reader, horizons, readers
from agent.lineage import job_links
from agent.lineage.builds import newest_tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, Ranges, Span, TickState
from agent.runtable.runs import past
from agent.runtable.table import Table

log = logging.getLogger(__name__)

ReadJob = Callable[[JobKey], Awaitable[Reader | None]]
"""Returns an applied job with those above it, or None. Raises BlobError."""


class Cause(Enum):
    """What has happened to the ticks at which a walk begins."""

    STALE = auto()  # like all ticks that it reaches. Readers of a build ignore that
    NEW = auto()  # the schedule has given them their first data
    RENEWED = auto()  # they were stale, and have other data now
    CHANGED = auto()  # any other change: only this one outdates the ticks that await a build


class JobSpan(NamedTuple):
    """The ticks of a job (`project/job`) after one time and up to another."""

    key: str
    after_ms: int
    through_ms: int


def job_of(key: str) -> JobKey:
    """Return the project and the name in a key."""
    project, _, job = key.partition("/")
    return project, job


def parts(
    ranges: Ranges, after_ms: int = NEVER, through_ms: int = FOR_EVER, *, inside: bool = True
) -> Iterator[tuple[int, int]]:
    """Yield the parts of a span that are in some ranges, or those that are not."""
    return (span[:2] for span in ranges.within(after_ms, through_ms) if (span.state is not TickState.NONE) is inside)


class TickLinks:
    """The links as the jobs are applied now. Each job is read at its first use, so make one for each task."""

    def __init__(self, table: Table, read: ReadJob, *, all_rules: bool = True) -> None:
        """all_rules: as in `Reader`."""
        self._table = table
        self._read = read
        self._all_rules = all_rules
        self._jobs: dict[str, Reader] = {}
        self._spans: dict[Hashable, list[tuple[int, int]]] = {}  # many jobs have the same window and schedule

    async def job(self, key: str) -> Reader | None:
        """Return a job with those above it, or None if it is not applied. Raises BlobError."""
        if key not in self._jobs and (job := await self._read(job_of(key))) is not None:
            self._jobs[key] = job if self._all_rules else Reader(job.own, job.links, all_rules=False)
        return self._jobs.get(key)

    async def readers_of_build(self, key: str) -> dict[str, Reader]:
        """Return the jobs for which a job is a build, directly or through other builds."""
        build = job_of(key)
        below = self._jobs_below(key) if job_links.may_be_build(self._table, build) else ()
        return {each: job for each in below if (job := await self.job(each)) and build in job.builds}

    async def walk(
        self,
        starts: Iterable[JobSpan],
        wanted: Callable[[str, int], bool],
        visit: Callable[[JobSpan], Awaitable[Iterable[tuple[int, int]]]],
        cause: Cause = Cause.STALE,
    ) -> None:
        """Visit the ticks of which some spans are inputs, then those below these, and so on. No tick is visited twice.

        With `depends_on_past`, all later ticks of a job await a tick. They are visited as one span.

        Args:
            starts: the spans. Their ticks are visited only if they await an earlier one.
            wanted: whether the ticks of a job after a time can matter. It spares the computation.
            visit: gets ticks, and returns the spans among them with which to go on.
        """
        self._spans.clear()  # later ticks may be due by now
        todo = deque((span, cause) for span in starts)
        seen = dict[str, Ranges]()
        while todo:
            above, cause = todo.popleft()
            own = [above.key] if past.is_needed(self._table, above.key) else []
            for key in (*own, *self._jobs_below(above.key)):
                if key in own:
                    spans = await self._later(above) if wanted(key, above.after_ms + 1) else []
                else:
                    spans = await self._below(key, above, cause, wanted)
                for span in spans:
                    for new in list(parts(seen.get(key, Ranges()), *span, inside=False)):
                        todo += ((JobSpan(key, *more), Cause.STALE) for more in await visit(JobSpan(key, *new)))
                    seen[key] = seen.get(key, Ranges()).put(Span(*span, TickState.STALE))

    def _jobs_below(self, key: str) -> Iterator[str]:
        return map("/".join, job_links.across_builds(self._table, job_of(key), job_links.downstreams))

    async def _later(self, above: JobSpan) -> list[tuple[int, int]]:
        """Return the span of the past ticks of a job after the first of these, if there are any."""
        job = await self.job(above.key)
        now_ms = self._table.rows.time_ms
        bounds = None if job is None else job.own.timeline.bounds(above.after_ms, min(above.through_ms, now_ms))
        return [(bounds[0], now_ms)] if bounds is not None and bounds[0] < now_ms else []

    async def _below(
        self, key: str, above: JobSpan, cause: Cause, wanted: Callable[[str, int], bool]
    ) -> list[tuple[int, int]]:
        """Return the spans of the past ticks of a job that some ticks outdate."""
        upstream = job_of(above.key)
        has_later = wanted(key, above.after_ms)
        if not has_later and (cause is Cause.NEW or not wanted(key, NEVER)):  # an earlier reader has waited for them
            return []
        await asyncio.sleep(0)  # it takes up to milliseconds
        try:
            job = await self.job(key)
            if job is None or not _is_concerned(job, upstream, cause):
                return []
            if not (has_later or _reaches(job, job.own.timeline.latest_ms(above.after_ms), above)):
                return []
            newest = self._newest(job_of(key), job, above) if cause is not Cause.STALE else []
            return [*self._reading(job, above), *newest]
        except ValueError as error:
            log.warning("the stale ticks of a job cannot be computed", extra={"job": key, "error": str(error)})
            return []

    def _reading(self, job: Reader, above: JobSpan) -> list[tuple[int, int]]:
        upstream = job_of(above.key)
        own = job.own
        way = (upstream, own.latest, *job.links, *job.builds) if upstream in job.behind else job.links[upstream]
        case = (own, own.bundle.job.behavior.wait_for_window, way, above.after_ms, above.through_ms)
        if case not in self._spans:
            found = readers(job, upstream, above.after_ms, above.through_ms, self._table.rows.time_ms)
            self._spans[case] = [(own.timeline.previous_ms(first) or first - 1, last) for first, last in found]
        return self._spans[case]

    def _newest(self, key: JobKey, job: Reader, above: JobSpan) -> list[tuple[int, int]]:
        """Return the span from the newest success of a job on, if that reads all earlier ticks and so these."""
        tick_ms = newest_tick(self._table, key, job.own.timeline) if job.reads_all_earlier else None
        if tick_ms is None or not _reaches(job, tick_ms, above):
            return []
        return [(job.own.timeline.previous_ms(tick_ms) or tick_ms - 1, max(tick_ms, self._table.rows.time_ms))]


def _is_concerned(job: Reader, upstream: JobKey, cause: Cause) -> bool:
    """Return whether a cause in an upstream job can outdate a reader. Below a build, the sources decide."""
    if upstream not in job.builds:
        return job.reads_job(upstream)
    return cause is Cause.CHANGED or (job.reads_all_earlier and cause is not Cause.STALE)


def _reaches(job: Reader, tick_ms: int | None, above: JobSpan) -> bool:
    """Return whether a tick is late enough to read some upstream ticks."""
    return tick_ms is not None and horizons(job, tick_ms)[job_of(above.key)] > above.after_ms
