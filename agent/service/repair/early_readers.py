"""Finds unfinished ticks whose readers have run too early, as after a mark or a replay that ignores dependencies.

The first success of a tick usually outdates nothing, so a plan passes such work by. These ticks are the exception.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from agent.errors import Refusal
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.runs import past
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS
from agent.service.jobs import job_links
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.repair.outdating import Outdating
from agent.service.stale.tick_links import JobSpan, Read, TickLinks, job_of
from agent.store.errors import BlobError

TICKS_MAX: Final = 1000  # that are looked at, of the job and of each reader (P12)


class EarlyReaders:
    """The answers for one plan."""

    def __init__(self, finder: OpenTickFinder, outdating: Outdating, read: Read) -> None:
        self._finder, self._table, self._outdating = finder, finder.table, outdating
        self._links = TickLinks(finder.table, read)

    async def awaited(self, key: JobKey) -> set[int]:
        """Return the ticks of a job that have yet to get a result, and that a tick with data awaits."""
        text, found = "/".join(key), set[int]()
        is_read = job_links.downstreams(self._table, key) or past.is_needed(self._table, text)
        coming = sorted(islice(self._finder.to_come(text), TICKS_MAX)) if is_read else []
        if not self._table.rows.schedules[text].runs:  # a stopped schedule gives its due ticks no run
            coming = [at for at in coming if state_of(self._table, *key, at) is not TickState.DUE]
        if not coming:
            return found

        async def visit(span: JobSpan) -> tuple[()]:
            for tick_ms, _state in list(islice(self._outdating.with_data(job_of(span.key), *span[1:]), TICKS_MAX)):
                found.update(coming[:1] if span.key == text else await self._links.awaited(span.key, tick_ms, key))
            return ()

        try:
            await self._links.walk(JobSpan(text, coming[0] - 1, coming[-1]), self._has_ended_after, visit)
        except (Refusal, BlobError):  # a reader's job cannot be read, so it may await any of them
            return set(coming)
        return found.intersection(coming)

    def _has_ended_after(self, key: str, after_ms: int) -> bool:
        spans = self._table.rows.records.get(key, TickRecord()).states.within(after_ms)
        return any(span.state in ENDED_AS for span in spans)
