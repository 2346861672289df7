"""The commands about ticks that need no run: an operator dismisses them, or they are found to be stale or doubtful.

These are handlers of `apply.py`. Only a gate `on_source` reads what they write.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.catalog import record_change
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import (
    BATCH_DOUBTS_MAX,
    DISMISSED_MAX,
    DOUBTS_MAX,
    Span,
    StaleEdit,
    TickRecord,
    TickState,
)
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, record_limits, stale_ticks
from agent.util.text import listed
from agent.util.timestamps import timestamp

SPANS_MAX: Final = 20_000  # in one command (P12)
_NAMED_MAX: Final = 20  # jobs in an audit entry


def dismiss(table: Table, cmd: c.DismissTicks) -> str:
    """Declare that ticks need no repair, all or none. A stale tick is no longer stale; no state changes (P13)."""
    if not cmd.why or not 0 < len(cmd.spans) <= SPANS_MAX:
        return "invalid"
    records: dict[str, TickRecord] = {}
    for each in cmd.spans:
        code = _refuse(table, each, cmd.seen_index)
        if code is not None:
            return code
        records[each.key] = _dismissed(table, records.get(each.key, table.rows.records[each.key]), each, cmd.root)
    if any(len(record.dismissed.ends) > DISMISSED_MAX for record in records.values()):
        return "too_many_dismissals"
    for key, record in records.items():
        table.put_record(key, record)
        project, _, job = key.partition("/")
        table.woken += table.awaiting.waiters_of_jobs([(project, job)])
    last = timestamp(max(each.through_ms for each in cmd.spans))
    record_change(table, cmd.by, f"dismiss ticks of {listed(list(records), _NAMED_MAX)} up to {last}: {cmd.why}")
    return "ok"


def _refuse(table: Table, span: c.SeenTicks, seen_index: int) -> str | None:
    """Return why these ticks cannot be dismissed, or None."""
    rows = table.rows
    project, _, job = span.key.partition("/")
    if span.key not in rows.records:
        return "unknown_job"
    if not NEVER <= span.after_ms < span.through_ms <= rows.time_ms:
        return "invalid"
    if any(now.state is not span.state for now in rows.records[span.key].states.within(span.after_ms, span.through_ms)):
        return "new_result"
    for tick_ms in table.past.within((project, job), span.after_ms, span.through_ms):
        ended = (rows.finished.get(run_id) for run_id in table.awaiting.runs_of(project, job, tick_ms))
        if any(row is not None and (row.ended_index or row.index) > seen_index for row in ended):
            return "new_result"
    return None


def _dismissed(table: Table, record: TickRecord, span: c.SeenTicks, root: str) -> TickRecord:
    """Return a record without these ticks among its problems. root: they are only no longer stale because of it."""
    for each in record.stale_by:
        if root in {"", job_names.meant(table, each.root)}:
            record = stale_ticks.edited(record, StaleEdit(span.key, span.after_ms, span.through_ms, each.root))
    if root or span.state is TickState.SUCCESS:
        return record
    dismissed = record.dismissed.put(Span(span.after_ms, span.through_ms, TickState.DISMISSED))
    record = replace(record, dismissed=dismissed)
    return record_limits.with_joined_dismissals(record) if len(dismissed.ends) > DISMISSED_MAX else record


def found_stale(table: Table, cmd: c.FoundStale) -> str:
    """Store what follows from the oldest results in the queue, and remove them from it."""
    rows = table.rows
    if cmd.after != stale_ticks.examined(table) or any(edit.key not in rows.records for edit in cmd.edits):
        return "stale"
    spans_valid = all(NEVER <= edit.after_ms < edit.through_ms for edit in cmd.edits)
    if not cmd.after <= cmd.through <= rows.results_count or not spans_valid or len(cmd.edits) > SPANS_MAX:
        return "invalid"
    records: dict[str, TickRecord] = {}
    for edit in cmd.edits:
        records[edit.key] = stale_ticks.edited(records.get(edit.key, rows.records[edit.key]), edit)
    for key, record in records.items():
        table.put_record(key, record)
    for number in range(cmd.after + 1, cmd.through + 1):
        del rows.results[number]
    return "ok"


def put_doubts(table: Table, cmd: c.PutDoubts) -> str:
    """Add doubts to a record. A tick that has one keeps it, and a tick with a newer result gets none."""
    record = table.rows.records.get(cmd.key)
    if record is None:
        return "unknown_job"
    by_tick = {doubt.tick_ms: doubt for doubt in record.doubts}
    for doubt in cmd.doubts:
        if _is_same_success(table, cmd.key, doubt.tick_ms, cmd.seen_index):
            by_tick.setdefault(doubt.tick_ms, doubt)
    single = sorted(tick_ms for tick_ms, doubt in by_tick.items() if not doubt.batch)
    batched = sorted(by_tick.keys() - single)
    newest = sorted(single[-DOUBTS_MAX:] + batched[-BATCH_DOUBTS_MAX:])
    table.put_record(cmd.key, replace(record, doubts=tuple(by_tick[tick_ms] for tick_ms in newest)))
    return "ok"


def dismiss_doubts(table: Table, cmd: c.DismissDoubts) -> str:
    """Mark doubts as dismissed, all or none. They keep their entries, so a new leader does not raise them again."""
    if not cmd.why or not 0 < len(cmd.ticks) <= SPANS_MAX:
        return "invalid"
    by_job: dict[str, set[int]] = {}
    for key, tick_ms in cmd.ticks:
        if not _is_same_success(table, key, tick_ms, cmd.seen_index):
            return "new_result"
        by_job.setdefault(key, set()).add(tick_ms)
    for key, times in by_job.items():
        record = table.rows.records[key]
        doubts = tuple(replace(doubt, dismissed=True) if doubt.tick_ms in times else doubt for doubt in record.doubts)
        table.put_record(key, replace(record, doubts=doubts))
    jobs = listed(list(by_job), _NAMED_MAX)
    last = timestamp(max(tick_ms for _key, tick_ms in cmd.ticks))
    record_change(table, cmd.by, f"dismiss doubtful ticks of {jobs} up to {last}: {cmd.why}")
    return "ok"


def dismiss_gaps(table: Table, cmd: c.DismissGaps) -> str:
    """Declare that no run needs to cover some time of some jobs, all or none."""
    periods = [period for of_job in cmd.periods.values() for period in of_job]
    is_past = all(NEVER <= start_ms < end_ms <= table.rows.time_ms for start_ms, end_ms in periods)
    if not (cmd.why and is_past and 0 < len(periods) <= SPANS_MAX):
        return "invalid"
    records: dict[str, TickRecord] = {}
    for key, of_job in cmd.periods.items():
        if key not in table.rows.records:
            return "unknown_job"
        dismissed = table.rows.records[key].dismissed_gaps
        for period in of_job:
            dismissed = dismissed.put(Span(*period, TickState.DISMISSED))
            if len(dismissed.ends) > DISMISSED_MAX:
                return "too_many_dismissals"
        records[key] = replace(table.rows.records[key], dismissed_gaps=dismissed)
    for key, record in records.items():
        table.put_record(key, record)
    last = timestamp(max(end_ms for _start_ms, end_ms in periods))
    record_change(table, cmd.by, f"dismiss gaps of {listed(list(records), _NAMED_MAX)} up to {last}: {cmd.why}")
    return "ok"


def _is_same_success(table: Table, key: str, tick_ms: int, seen_index: int) -> bool:
    """Return whether a tick is successful, and no run of it has ended after a log index."""
    seen = c.SeenTicks(key, tick_ms - 1, tick_ms, TickState.SUCCESS)
    return _refuse(table, seen, seen_index) is None
