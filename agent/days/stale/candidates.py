"""The ticks that a change can make stale: those that have data, and no result of their own later in the queue."""

from __future__ import annotations

from agent.days.stale.tick_links import JobSpan, parts
from agent.jobspec.timeline import Timeline
from agent.lineage.changes import PARTLY_WRITTEN, can_be_stale, finished_run, has_data, repeats_skips
from agent.lineage.job_keys import present_key, record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Origin
from agent.runtable.rows.tick_rows import FOR_EVER, WROTE, Ranges, Span, TickResult, TickState
from agent.runtable.table import Table


class Candidates:
    """The ticks that the result under examination can make stale.

    A tick whose own result is still queued is no candidate. It may have read the new data already, and the examination
    of its result decides that.
    """

    def __init__(self, table: Table, after: int) -> None:
        """Begin after the result with this number."""
        self._table = table
        self._listed_through = after
        self._queued: dict[JobKey, dict[int, TickResult]] = {}  # by job and number
        self._no_candidate_after_ms: dict[JobKey, int] = {}  # a cache, by job

    def advance_to(self, number: int, key: JobKey, result: TickResult) -> None:
        """Note that the examination has reached a result of a job. Its tick can be a candidate from now on."""
        self._list_new_results()
        self._queued.get(key, {}).pop(number, None)
        if key in self._no_candidate_after_ms:  # that cache must not hide this tick
            self._no_candidate_after_ms[key] = max(self._no_candidate_after_ms[key], result.tick_ms)

    def any_after(self, key: JobKey, after_ms: int) -> bool:
        """Return whether a job has a tick after a time that can become stale. In a normal night it has none."""
        if after_ms >= self._no_candidate_after_ms.get(key, FOR_EVER):  # an earlier call has found none
            return False
        states = record_of(self._table, key).states
        for span in states.back_from(FOR_EVER):
            if span.through_ms <= after_ms:
                break
            later_part = JobSpan(key, max(after_ms, span.after_ms), span.through_ms)
            if not self._candidate_ranges(later_part).is_empty:
                return True
        self._no_candidate_after_ms[key] = after_ms
        return False

    def within(self, span: JobSpan, timeline: Timeline, *, skip_imported: bool = False) -> list[JobSpan]:
        """Return the ticks in a span that can become stale. Each returned span begins right after the previous tick.

        Args:
            span: the ticks to search.
            timeline: all ticks of their job.
            skip_imported: leave out the ticks that another scheduler has run.
        """
        ticks = self._candidate_ranges(span)
        if skip_imported:
            ticks = self._without_imported(ticks, span)
        found = []
        for after_ms, through_ms in parts(ticks, span.after_ms, span.through_ms):
            bounds = timeline.bounds(after_ms, through_ms)
            if bounds is None:  # no tick falls into this time
                continue
            first_ms, last_ms = bounds
            previous_ms = timeline.previous_ms(first_ms) or after_ms
            found.append(JobSpan(span.key, previous_ms, last_ms))
        return found

    def _candidate_ranges(self, span: JobSpan) -> Ranges:
        """Return the ticks with data in a span, without those whose own result is still queued."""
        found = self._with_data(span)
        self._list_new_results()
        if found.is_empty:
            return found
        for result in self._queued.get(span.key, {}).values():
            is_in_span = result.tick_ms > span.after_ms and result.after_ms < span.through_ms
            if is_in_span:
                found = found.put(Span(result.after_ms, result.tick_ms, TickState.NONE))  # removes the tick
        return found

    def _with_data(self, span: JobSpan) -> Ranges:
        """Return the ticks in a span that have written data which can become stale, as ranges with the state STALE.

        In a job that runs its stale ticks by itself, a skip counts as data without rows.
        """
        table = self._table
        states = record_of(table, span.key).states
        found = Ranges()
        for after_ms, through_ms, state in states.within(span.after_ms, span.through_ms):
            if not can_be_stale(table, span.key, state):
                continue
            is_empty_day = state is TickState.SKIPPED and repeats_skips(table, span.key)
            if state in WROTE or is_empty_day:  # WROTE: the task has succeeded
                found = found.put(Span(after_ms, through_ms, TickState.STALE))
            elif state in PARTLY_WRITTEN:  # only the run of each tick shows whether it has written something
                for tick_ms in table.past.within(span.key, after_ms, through_ms):
                    if has_data(table, span.key, tick_ms, state):
                        found = found.put(Span(tick_ms - 1, tick_ms, TickState.STALE))
        return found

    def _without_imported(self, ticks: Ranges, span: JobSpan) -> Ranges:
        """Return `ticks` without those in a span whose result was imported from another scheduler."""
        for tick_ms in self._table.past.within(span.key, span.after_ms, span.through_ms):
            row = finished_run(self._table, span.key, tick_ms)
            if row is not None and row.origin is Origin.EXTERNAL:
                ticks = ticks.put(Span(tick_ms - 1, tick_ms, TickState.NONE))
        return ticks

    def _list_new_results(self) -> None:
        """Note the results that were queued since the last call, if they will decide whether their tick is stale."""
        rows = self._table.rows
        for number in range(self._listed_through + 1, rows.results_count + 1):
            result = rows.results.get(number)
            if result is None:  # it has left the queue already
                continue
            # A run decides that if it has read its inputs, or is `fresh` because it was skipped or imported. A mere
            # mark decides nothing.
            if result.read_index or result.fresh:
                key = present_key(self._table, result.key, result.at_ms)
                self._queued.setdefault(key, {})[number] = result
        self._listed_through = rows.results_count
