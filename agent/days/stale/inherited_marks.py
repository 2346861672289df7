"""The ticks that are stale only because an input is stale: they are cleared, or their marks become final.

With `lookback`, the report of 3 March is stale before the load of 3 March runs again. If that run is unchanged, the
report is fresh again (docs/design/unchanged.md#marked-early-cleared-later).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from agent.days.stale.candidates import Candidates
from agent.days.stale.draft import StaleDraft
from agent.days.stale.tick_links import Cause, JobSpan, TickLinks, parts
from agent.jobspec.reads import Reader, reads
from agent.lineage.builds import readings_of_builds
from agent.lineage.changes import depends_on_past
from agent.lineage.compared_jobs import JobsBelowCompared
from agent.lineage.job_keys import record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickResult, TickState
from agent.runtable.runs import past
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import Reading, ended_at, last_run
from agent.util.pacing import in_slices

_WHOLE: Final = frozenset({TickState.SUCCESS, TickState.SKIPPED})  # any other run may have left half its data


class InheritedMarks:
    """The part of one examination that follows inherited marks. It edits the draft."""

    def __init__(self, table: Table, links: TickLinks, draft: StaleDraft, candidates: Candidates) -> None:
        self._table = table
        self._links = links
        self._draft = draft
        self._candidates = candidates
        self._below_compared = JobsBelowCompared(table)
        self._superseded: list[JobSpan] = []

    def are_kept_by(self, key: JobKey) -> bool:
        """Return whether a job keeps inherited marks. Those of other jobs are final, as nothing could clear them."""
        return key in self._below_compared

    # -- final marks -------------------------------------------------------------------------------------------------

    async def make_readers_final(self, span: JobSpan, cause: Cause) -> None:
        """Make the marks of the ticks final that read some ticks directly, or through builds."""
        for reader in await self._marked_readers(span, cause):
            self._draft.make_final(*reader)

    def note_superseded(self, span: JobSpan) -> None:
        """Note ticks that would be stale, if a later success had not replaced them. They will never run unchanged."""
        if span.after_ms < span.through_ms:
            self._superseded.append(span)

    async def end_result(self) -> None:
        """Make the marks below the superseded ticks final, now that the result has set all its marks."""
        while self._superseded:
            await self.make_readers_final(self._superseded.pop(), Cause.STALE)

    async def _marked_readers(self, span: JobSpan, cause: Cause) -> list[JobSpan]:
        def has_inherited_marks(key: JobKey, after_ms: int) -> bool:
            ends = self._draft.inherited(key).ends
            return bool(ends) and ends[-1] > after_ms

        return await self._links.readers(span, has_inherited_marks, cause)

    # -- clearing ----------------------------------------------------------------------------------------------------

    async def clear_below(self, fresh: JobSpan) -> None:
        """Make the readers of a fresh tick fresh, as far as nothing else keeps them stale, and then their readers."""
        queue = deque([fresh])
        while queue:
            for reader in await self._marked_readers(queue.popleft(), Cause.STALE):
                queue += await self._clear(reader)

    async def _clear(self, span: JobSpan) -> list[JobSpan]:
        """Make the ticks in a span fresh that have only inherited marks and no stale input. Return them."""
        key = span.key
        job = await self._links.job(key)
        if job is None:
            return []
        timeline = job.own.timeline
        cleared: list[JobSpan] = []
        async for tick_ms in in_slices(self._inherited_ticks(span, job)):
            previous_ms = timeline.previous_ms(tick_ms)
            if self._has_stale_past(key, previous_ms):  # and so have all later ticks
                break
            if self._has_stale_input(job, tick_ms):
                continue
            after_ms = tick_ms - 1 if previous_ms is None else previous_ms
            self._draft.make_fresh(key, after_ms, tick_ms)
            if cleared and cleared[-1].through_ms == after_ms:
                after_ms = cleared.pop().after_ms
            cleared.append(JobSpan(key, after_ms, tick_ms))
        return cleared

    def _inherited_ticks(self, span: JobSpan, job: Reader) -> Iterator[int]:
        """Yield the ticks in a span whose marks are all inherited, and whose own data is as it was when marked."""
        timeline = job.own.timeline
        states = record_of(self._table, span.key).states
        for times in parts(self._draft.inherited(span.key), *span.times):
            for candidate in self._candidates.within(JobSpan(span.key, *times), timeline):
                ticks = timeline.within(*candidate.times)
                yield from (tick_ms for tick_ms in ticks if states.at(tick_ms) in _WHOLE)

    def _has_stale_past(self, key: JobKey, previous_ms: int | None) -> bool:
        if not depends_on_past(self._table, key):
            return False
        gates = past.as_input(self._table, *key, previous_ms)
        return any(self._draft.roots(key, gate.ticks_ms) for gate in gates)

    def _has_stale_input(self, job: Reader, tick_ms: int) -> bool:
        """Return whether a tick reads a stale one. Instead of a build, its sources count, as for a new run."""
        upstreams = {*job.links, *job.behind_builds} - job.builds.keys()
        suspects = filter(self._draft.has_stale_ticks, upstreams)  # lazily, because a fan-in has hundreds
        found = (read for key in suspects for read in reads(job, tick_ms, TICKS_MAX, {key}))
        return any(self._draft.roots(read.job, read.with_late) for read in found)

    # -- overlaps ----------------------------------------------------------------------------------------------------

    async def overlapping_readers(self, key: JobKey, result: TickResult) -> list[JobSpan]:
        """Return the ticks that may have read half a table during an unchanged run, and have ended before it."""
        tick = JobSpan(key, result.tick_ms - 1, result.tick_ms)
        run = Reading(result.unchanged_since, result.end_index)
        found = []
        for span in await self._links.readers(tick, self._candidates.any_after, Cause.RENEWED):
            job = await self._links.job(span.key)
            if job is None or not self._can_overlap(span.key, job, key, run):
                continue
            timeline = job.own.timeline
            for candidate in self._candidates.within(span, timeline):
                async for tick_ms in in_slices(timeline.within(*candidate.times)):
                    if self._has_ended_since(span.key, tick_ms, run.begin_index):
                        after_ms = timeline.previous_ms(tick_ms) or tick_ms - 1
                        found.append(JobSpan(span.key, after_ms, tick_ms))
        return found

    def _can_overlap(self, reader: JobKey, job: Reader, source: JobKey, run: Reading) -> bool:
        """Return whether a job reads the source of a run itself, or a build in between has read it during the run."""
        if reader == source or source in job.links:
            return True
        return any(map(run.overlaps, readings_of_builds(self._table, job, source)))

    def _has_ended_since(self, key: JobKey, tick_ms: int, index: int) -> bool:
        """Return whether the last run of a tick has ended after a log index, or may have."""
        _run_id, row = last_run(self._table, *key, tick_ms)
        if row is not None:
            return ended_at(row) > index
        rows = self._table.rows
        kept = (one for run_id, one in rows.finished.items() if run_id not in rows.spared)  # the oldest go first
        oldest = next(kept, None)
        return oldest is None or oldest.index > index
