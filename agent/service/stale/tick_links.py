"""The dependencies between ticks: which ticks await a span, and which ticks a tick awaits."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from typing import NamedTuple

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import Ranges, Span, TickState
from agent.runtable.runs import past
from agent.runtable.table import Table
from agent.service.jobs import job_links
from agent.service.submit.gates import Upstreams

log = logging.getLogger(__name__)

Read = Callable[[str, str], Awaitable[Upstreams]]
"""Returns the windows and timelines of an applied job, by project and name. Raises BlobError."""


class JobSpan(NamedTuple):
    """The ticks of a job (`project/job`) after one time and up to another."""

    key: str
    after_ms: int
    through_ms: int


def job_of(key: str) -> JobKey:
    """Return the project and the name in a key."""
    project, _, job = key.partition("/")
    return project, job


def parts(ranges: Ranges, after_ms: int, through_ms: int, *, inside: bool = True) -> Iterator[tuple[int, int]]:
    """Yield the parts of a span that are in some ranges, or those that are not."""
    return (span[:2] for span in ranges.within(after_ms, through_ms) if (span.state is not TickState.NONE) is inside)


class TickLinks:
    """The links as the jobs are applied now. Each job is read at its first use, so make one for each task."""

    def __init__(self, table: Table, read: Read) -> None:
        self._table, self._read = table, read
        self._jobs: dict[str, Upstreams] = {}
        self._spans: dict[Hashable, tuple[int, int] | None] = {}  # many jobs have the same window and schedule

    async def job(self, key: str) -> Upstreams | None:
        """Return the windows and timelines of a job, or None if it is not applied. Raises BlobError."""
        project, name = job_of(key)
        if key not in self._jobs and name in self._table.rows.jobs.get(project, ()):
            self._jobs[key] = await self._read(project, name)
        return self._jobs.get(key)

    async def awaited(self, key: str, tick_ms: int, upstream: JobKey) -> tuple[int, ...]:
        """Return the ticks of an upstream job that a tick awaits, in order."""
        try:
            job = await self.job(key)
            return job.awaited(upstream, tick_ms) if job is not None and upstream in job.timelines else ()
        except ValueError:  # too many, or a window that cannot be computed; a scheduled run awaits its own time then
            return (tick_ms,)

    async def walk(
        self,
        start: JobSpan,
        wanted: Callable[[str, int], bool],
        visit: Callable[[JobSpan], Awaitable[Iterable[tuple[int, int]]]],
    ) -> None:
        """Visit the ticks that await a span, then those that await these, and so on. No tick is visited twice.

        With `depends_on_past`, all later ticks of a job await a tick. They are visited as one span.

        Args:
            start: the span. Its ticks are visited only if they await its first one.
            wanted: whether the ticks of a job after a time can matter. It spares the computation.
            visit: gets ticks, and returns the spans among them with which to go on.
        """
        self._spans.clear()  # later ticks may be due by now
        table, todo, seen = self._table, deque([start]), dict[str, Ranges]()
        while todo:
            above = todo.popleft()
            own = [above.key] if past.is_needed(table, above.key) else []
            for key in (*own, *map("/".join, job_links.downstreams(table, job_of(above.key)))):
                if key in own:
                    span = await self._later(above) if wanted(key, above.after_ms + 1) else None
                else:
                    span = await self._awaiting(key, above) if wanted(key, above.after_ms) else None
                if span is None:
                    continue
                for new in list(parts(seen.get(key, Ranges()), *span, inside=False)):
                    todo += (JobSpan(key, *more) for more in await visit(JobSpan(key, *new)))
                seen[key] = seen.get(key, Ranges()).put(Span(*span, TickState.STALE))

    async def _later(self, above: JobSpan) -> tuple[int, int] | None:
        """Return the span of the past ticks of a job after the first of these, or None."""
        job, now_ms = await self.job(above.key), self._table.rows.time_ms
        bounds = None if job is None else job.bundle.timeline.bounds(above.after_ms, min(above.through_ms, now_ms))
        return (bounds[0], now_ms) if bounds is not None and bounds[0] < now_ms else None

    async def _awaiting(self, key: str, above: JobSpan) -> tuple[int, int] | None:
        """Return the span of the past ticks of a job that await any of these, or None."""
        await asyncio.sleep(0)  # it takes up to milliseconds
        upstream = job_of(above.key)
        try:
            job = await self.job(key)
            if job is None or upstream not in job.timelines:
                return None
            spec, timeline = job.bundle.job, job.bundle.timeline
            window = (spec.version, job.bundle.preset or spec.task.window, spec.schedule)
            case = (window, timeline, job.timelines[upstream], above.after_ms, above.through_ms)
            if case not in self._spans:
                found = job.awaiting(upstream, above.after_ms, above.through_ms, self._table.rows.time_ms)
                self._spans[case] = found and (timeline.previous_ms(found[0]) or found[0] - 1, found[1])
        except ValueError as error:
            log.warning("the stale ticks of a job cannot be computed", extra={"job": key, "error": str(error)})
            return None
        return self._spans[case]
