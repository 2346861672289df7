"""The dependencies between ticks: the inputs of a tick, and the ticks of which a span is an input.

The *inputs* of a tick are the upstream ticks that it awaits, and those up to its time whose windows overlap its own.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from typing import NamedTuple

from agent.lineage import job_links
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, Ranges, Span, TickState
from agent.runtable.runs import past
from agent.runtable.table import Table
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


def parts(
    ranges: Ranges, after_ms: int = NEVER, through_ms: int = FOR_EVER, *, inside: bool = True
) -> Iterator[tuple[int, int]]:
    """Yield the parts of a span that are in some ranges, or those that are not."""
    return (span[:2] for span in ranges.within(after_ms, through_ms) if (span.state is not TickState.NONE) is inside)


class TickLinks:
    """The links as the jobs are applied now. Each job is read at its first use, so make one for each task."""

    def __init__(self, table: Table, read: Read) -> None:
        self._table, self._read = table, read
        self._jobs: dict[str, Upstreams] = {}
        self._spans: dict[Hashable, list[tuple[int, int]]] = {}  # many jobs have the same window and schedule

    async def job(self, key: str) -> Upstreams | None:
        """Return the windows and timelines of a job, or None if it is not applied. Raises BlobError."""
        project, name = job_of(key)
        if key not in self._jobs and name in self._table.rows.jobs.get(project, ()):
            self._jobs[key] = await self._read(project, name)
        return self._jobs.get(key)

    async def inputs(self, key: str, tick_ms: int, upstream: JobKey) -> tuple[int, ...]:
        """Return the inputs of a tick in an upstream job, in order."""
        try:
            job = await self.job(key)
            return job.known_inputs(upstream, tick_ms) if job is not None and upstream in job.timelines else ()
        except ValueError:  # a window that cannot be computed
            return (tick_ms,)

    async def walk(
        self,
        starts: Iterable[JobSpan],
        wanted: Callable[[str, int], bool],
        visit: Callable[[JobSpan], Awaitable[Iterable[tuple[int, int]]]],
    ) -> None:
        """Visit the ticks of which some spans are inputs, then those below these, and so on. No tick is visited twice.

        With `depends_on_past`, all later ticks of a job await a tick. They are visited as one span.

        Args:
            starts: the spans. Their ticks are visited only if they await an earlier one.
            wanted: whether the ticks of a job after a time can matter. It spares the computation.
            visit: gets ticks, and returns the spans among them with which to go on.
        """
        self._spans.clear()  # later ticks may be due by now
        table, todo, seen = self._table, deque(starts), dict[str, Ranges]()
        while todo:
            above = todo.popleft()
            own = [above.key] if past.is_needed(table, above.key) else []
            for key in (*own, *map("/".join, job_links.downstreams(table, job_of(above.key)))):
                if key in own:
                    spans = await self._later(above) if wanted(key, above.after_ms + 1) else []
                else:
                    spans = await self._below(key, above) if wanted(key, above.after_ms) else []
                for span in spans:
                    for new in list(parts(seen.get(key, Ranges()), *span, inside=False)):
                        todo += (JobSpan(key, *more) for more in await visit(JobSpan(key, *new)))
                    seen[key] = seen.get(key, Ranges()).put(Span(*span, TickState.STALE))

    async def _later(self, above: JobSpan) -> list[tuple[int, int]]:
        """Return the span of the past ticks of a job after the first of these, if there are any."""
        job, now_ms = await self.job(above.key), self._table.rows.time_ms
        bounds = None if job is None else job.bundle.timeline.bounds(above.after_ms, min(above.through_ms, now_ms))
        return [(bounds[0], now_ms)] if bounds is not None and bounds[0] < now_ms else []

    async def _below(self, key: str, above: JobSpan) -> list[tuple[int, int]]:
        """Return the spans of the past ticks of a job that have any of these as an input."""
        await asyncio.sleep(0)  # it takes up to milliseconds
        upstream = job_of(above.key)
        try:
            job = await self.job(key)
            if job is None or upstream not in job.timelines:
                return []
            case = (job.own, job.timelines[upstream], job.windows.get(upstream), above.after_ms, above.through_ms)
            if case not in self._spans:
                found = job.below(upstream, above.after_ms, above.through_ms, self._table.rows.time_ms)
                self._spans[case] = [(job.own.timeline.previous_ms(first) or first - 1, last) for first, last in found]
        except ValueError as error:
            log.warning("the stale ticks of a job cannot be computed", extra={"job": key, "error": str(error)})
            return []
        return self._spans[case]
