"""Why a past tick has no state: its schedule began later or has stopped, or one that it runs after has.

The record as people read it and the open ticks both come from here, so they agree.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from agent.runtable.rows.schedule_rows import OffReason, Schedule
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.schedule_ticks import mark_ms

EARLIER: Final = TickState.EARLIER.value
ELSEWHERE: Final = "elsewhere"
UNINTENDED: Final = frozenset({TickState.FAILURES, TickState.INVALID})  # no operator has stopped the schedule


def followed_jobs(table: Table, key: str) -> list[str]:
    """Return the job that a job runs after, the one that this runs after, and so on."""
    found = [key]
    while (row := table.rows.schedules.get(found[-1])) is not None and row.terms.after:
        if (followed := job_names.meant(table, row.terms.after)) in found:
            break
        found.append(followed)
    return found[1:]


def with_followed(table: Table, key: str) -> list[Schedule]:
    """Return the schedule of a job, and those that it runs after."""
    schedules = table.rows.schedules
    return [schedules[each] for each in (key, *followed_jobs(table, key)) if each in schedules]


def stopped(row: Schedule) -> TickState | None:
    """Return why a schedule gives no runs now, or None."""
    if row.off is not None:
        return TickState.FAILURES if row.off.reason is OffReason.FAILURES else TickState.DISABLED
    return TickState.INVALID if row.terms.obstacle else None


def _begun_ms(table: Table, key: str, rows: Sequence[Schedule]) -> int:
    """Return the time up to which ticks get no run, because one of these schedules began later.

    A follower gets those that the first job of its chain has yet to catch up, however old they are.
    """
    since_ms, first = max(row.since_ms for row in rows), rows[-1]
    if len(rows) == 1 or first.terms.after or not first.catches_up or any(map(stopped, rows)):
        return since_ms
    decided_ms = mark_ms(table.rows, *followed_jobs(table, key)[-1].split("/", 1))
    return min(since_ms, max(decided_ms, first.since_ms, table.rows.records[key].begun_ms))


def reasons(table: Table, key: str, span: Span) -> Iterator[tuple[int, int, str]]:
    """Yield the parts of a job's span without a state, each with its reason."""
    record, rows = table.rows.records[key], with_followed(table, key)
    elsewhere = any(row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER for row in rows)
    since_ms = min(max(span.after_ms, _begun_ms(table, key, rows)), span.through_ms)
    yield span.after_ms, since_ms, ELSEWHERE if elsewhere else EARLIER
    if not (elsewhere or rows[0].earlier):  # whatever stops the schedule now, it has left its earlier periods
        after_ms, since_ms = since_ms, min(max(since_ms, record.begun_ms), span.through_ms)
        yield after_ms, since_ms, TickState.NONE
    yield since_ms, span.through_ms, ELSEWHERE if elsewhere else next(filter(None, map(stopped, rows)), TickState.NONE)
