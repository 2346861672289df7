"""The stale ticks as an examination sees them: those of the run table, with the edits that it has yet to propose."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from agent.days.stale.tick_links import JobSpan, parts
from agent.lineage.job_keys import job_of, path_of, record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import Ranges, StaleCause, StaleEdit, TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks import stale_ticks

Roots = dict[JobKey, StaleCause]
"""The jobs because of which a tick is stale, each with what has happened in it."""


class StaleDraft:
    """An editable view of the stale ticks. It changes no row.

    Attributes:
        edits: the edits that have had an effect, in order.
    """

    def __init__(self, table: Table) -> None:
        self._table = table
        self._edited: dict[JobKey, TickRecord] = {}
        self.edits: list[StaleEdit] = []

    def has_stale_ticks(self, key: JobKey) -> bool:
        """Return whether any tick of a job is stale."""
        return not self._record(key).stale.is_empty

    def stale_because_of(self, key: JobKey, root: JobKey, cause: StaleCause | None = None) -> Ranges:
        """Return the ticks of the job `key` that the job `root` has made stale: for one cause, or for any."""
        record = self._record(key)
        if cause is None:
            return stale_ticks.by_root(record).get(path_of(root), Ranges())
        for entry in record.stale_by:
            if job_of(entry.root) == root and entry.cause is cause:
                return entry.ticks
        return Ranges()

    def roots(self, key: JobKey, ticks: Sequence[int]) -> Roots:
        """Return the jobs whose changes have made any of these ticks of a job stale. The ticks must be sorted."""
        if not ticks:
            return {}
        entries = self._record(key).stale_by
        return {job_of(entry.root): entry.cause for entry in entries if _contains_any(entry.ticks, ticks)}

    def inherited(self, key: JobKey) -> Ranges:
        """Return the ticks of a job that are stale only because an input is stale."""
        return self._record(key).inherited

    def stale_parts(self, key: JobKey, through_ms: int) -> list[JobSpan]:
        """Return the stale ticks of a job up to a time."""
        return [JobSpan(key, *times) for times in parts(self._record(key).stale, through_ms=through_ms)]

    def make_stale(self, span: JobSpan, root: JobKey, cause: StaleCause, *, inherited: bool) -> None:
        """Make a span of a job's ticks stale because of the job `root`. The cause replaces their earlier one."""
        edit = StaleEdit(path_of(span.key), *span.times, path_of(root), stale=True, cause=cause, inherited=inherited)
        self._edit(span.key, edit)

    def make_final(self, key: JobKey, after_ms: int, through_ms: int) -> None:
        """Make the inherited marks in a span final, so that only a run makes these ticks fresh.

        It repeats their marks. The outcome is then the same if the edits need several commands in another order.
        """
        if self.inherited(key).is_empty:
            return
        for entry in self._record(key).stale_by:
            for inherited in parts(self.inherited(key), after_ms, through_ms):
                for times in parts(entry.ticks, *inherited):
                    self._edit(key, StaleEdit(path_of(key), *times, entry.root, stale=True, cause=entry.cause))

    def make_fresh(self, key: JobKey, after_ms: int, through_ms: int) -> None:
        """Make a span of a job's ticks fresh, whatever has made them stale."""
        self._edit(key, StaleEdit(path_of(key), after_ms, through_ms))

    def _edit(self, key: JobKey, edit: StaleEdit) -> None:
        """Apply an edit of a job's ticks to the draft and list it in `edits`, unless it changes nothing."""
        if edit.after_ms >= edit.through_ms:
            return
        old = self._record(key)
        new = stale_ticks.edited(old, edit)
        if new.stale_by != old.stale_by or new.inherited != old.inherited:
            self._edited[key] = new
            self.edits.append(edit)

    def _record(self, key: JobKey) -> TickRecord:
        """Return the record of a job with the edits so far. Its fields other than the stale ticks can be outdated."""
        return self._edited.get(key) or record_of(self._table, key)


def _contains_any(ranges: Ranges, ticks: Sequence[int]) -> bool:
    """Return whether the ranges contain at least one of some sorted ticks."""
    for after_ms, through_ms in parts(ranges, ticks[0] - 1, ticks[-1]):
        ticks_inside = bisect_right(ticks, through_ms) - bisect_right(ticks, after_ms)
        if ticks_inside > 0:
            return True
    return False
