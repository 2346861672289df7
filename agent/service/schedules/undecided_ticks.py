"""Why a past tick has no state: its schedule began later or has stopped, or one that it runs after has.

The record as people read it and the open ticks both come from here, so they agree.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.runtable.rows.schedule_rows import OffReason, Schedule
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import begins_ms
from agent.runtable.ticks.job_names import followed_jobs

EARLIER: Final = TickState.EARLIER.value
ELSEWHERE: Final = "elsewhere"
UNINTENDED: Final = frozenset({TickState.FAILURES, TickState.INVALID})  # no operator has stopped the schedule


def with_followed(table: Table, key: str) -> list[Schedule]:
    """Return the schedule of a job, and those that it runs after."""
    schedules = table.rows.schedules
    return [schedules[each] for each in (key, *followed_jobs(table, key)) if each in schedules]


def stopped(row: Schedule) -> TickState | None:
    """Return why a schedule gives no runs now, or None."""
    if row.off is not None:
        return TickState.FAILURES if row.off.reason is OffReason.FAILURES else TickState.DISABLED
    return TickState.INVALID if row.terms.obstacle else None


def reasons(table: Table, key: str, span: Span) -> Iterator[tuple[int, int, str]]:
    """Yield the parts of a job's span without a state, each with its reason."""
    record = table.rows.records[key]
    rows = with_followed(table, key)
    elsewhere = any(row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER for row in rows)
    begun = (begins_ms(table, each) for each in (key, *followed_jobs(table, key)) if each in table.rows.schedules)
    since_ms = min(max(span.after_ms, *begun), span.through_ms)
    yield span.after_ms, since_ms, ELSEWHERE if elsewhere else EARLIER
    if not (elsewhere or rows[0].earlier):  # whatever stops the schedule now, it has left its earlier periods
        after_ms, since_ms = since_ms, min(max(since_ms, record.begun_ms), span.through_ms)
        yield after_ms, since_ms, TickState.NONE
    yield since_ms, span.through_ms, ELSEWHERE if elsewhere else next(filter(None, map(stopped, rows)), TickState.NONE)
