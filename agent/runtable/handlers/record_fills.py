"""The entry of earlier results into a tick record that is not `filled` (docs/design/ticks.md, "Upgrade").

The leader has read them some time ago, so they never replace what was recorded since. They create no run, and do not
reach the jobs that run after this one: those are filled by commands of their own.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER, PERIODS_MAX, WITHOUT_RUN, Period, Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import tick_record
from agent.runtable.ticks.tick_runs import ENDED_AS

SPANS_MAX: Final = 100  # of one command (P12)
_BY_RESULT: Final = WITHOUT_RUN - {TickState.DUE}
_BY_OTHERS: Final = frozenset({TickState.NONE})
_ALLOWED: Final = {*ENDED_AS, *WITHOUT_RUN, TickState.FORGOTTEN} - {TickState.NONE}


def replaced_by(state: TickState) -> frozenset[TickState]:
    """Return the recorded states that give way to an earlier one.

    A state without a run may have been written only because the record did not know the tick's run yet.
    """
    return _BY_RESULT if state in ENDED_AS else _BY_OTHERS


def renamed_ms(table: Table, key: str) -> int:
    """Return when a job last got this key or gave it up by a rename; NEVER = none did."""
    records = table.rows.records
    return max(
        records[one].names[-1].until_ms if records[one].names else NEVER for one in (key, *table.renamed.get(key, ()))
    )


def fill(table: Table, cmd: c.FillRecord) -> str:
    """Enter earlier timetables and results of a job."""
    key = f"{cmd.project}/{cmd.job}"
    record = table.rows.records.get(key)
    if record is None:
        return "unknown_job"
    if record.filled or (cmd.revision, cmd.renamed_ms) != (table.rows.schedules[key].revision, renamed_ms(table, key)):
        return "stale"
    valid = (NEVER <= span.after_ms < span.through_ms < FOR_EVER and span.state in _ALLOWED for span in cmd.spans)
    if len(cmd.spans) > SPANS_MAX or not all(valid):
        return "invalid"
    if cmd.periods and not _add_periods(table, key, cmd.periods):
        return "invalid"
    for span in cmd.spans:
        tick_record.store(table, key, span, replaced_by(span.state))
    table.put_record(key, replace(table.rows.records[key], dismissed=record.dismissed, filled=cmd.done))
    if cmd.done:
        tick_record.wake(table, key, [Span(NEVER, FOR_EVER, TickState.NONE)])
    return "ok"


def _add_periods(table: Table, key: str, earlier: tuple[Period, ...]) -> bool:
    """Put periods before those of a record. Return whether that is possible.

    It is not if a span has been recorded among them. That span was computed without them, and would give its state to
    their ticks (P13).
    """
    record = table.rows.records[key]
    row = table.rows.schedules[key]
    periods = (*earlier, *record.periods)
    ends = [period.until_ms for period in periods]
    if len(periods) > PERIODS_MAX or ends != sorted(set(ends)) or ends[-1] > table.rows.time_ms:
        return False
    spans = record.states.within(NEVER, earlier[-1].until_ms)
    if any(span.state is not TickState.NONE and span.through_ms - span.after_ms > 1 for span in spans):
        return False
    table.put_record(key, replace(record, periods=periods))
    table.put_schedule(key, replace(row, revision=row.revision + 1))  # a decision under way has another tick before
    return True
