"""Which ticks have data, and when it last changed. The examination, plans and repairs judge alike by it."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import takewhile
from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER, FinishedRow
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.rows.tick_rows import WROTE, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import changed_at
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS, counting_run

PARTLY_WRITTEN: Final = (
    ENDED_AS.keys() - WROTE - {TickState.SKIPPED, TickState.INPUT_SKIPPED}
)  # items may have succeeded
_CHANGED: Final = WROTE | {TickState.MARKED_FAILED}


def has_data(table: Table, job: JobKey, tick_ms: int, state: TickState) -> bool:
    """Return whether a tick in a state can become stale: its task, or one of its items, has done its work."""
    if state not in PARTLY_WRITTEN:
        return state in WROTE
    _run_id, row = counting_run(table, *job, tick_ms) or ("", None)
    return isinstance(row, FinishedRow) and row.has_read


def can_be_stale(table: Table, key: str, state: TickState) -> bool:
    """Return whether a tick with data can become stale. A success of another scheduler would stay so for ever.

    A failed run of this cluster can, whoever has its job now. A repair would keep its outdated work otherwise.
    No tick of a job with state can, because no repair repeats it.
    """
    row = table.rows.schedules.get(key)
    elsewhere = row is not None and row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER
    is_final = elsewhere and state is TickState.SUCCESS
    return row is not None and not (is_final or row.terms.has_state)


def has_changed_up_to(table: Table, job: JobKey, until_ms: int, index: int) -> bool:
    """Return whether any tick up to a time has changed after a log index.

    Cost: proportional to the job's known runs, or to all runs that have ended since, whichever is less.
    """
    ticks: Iterable[int] = (known := table.past.within(job, NEVER, until_ms))
    if len(known) > table.rows.index - index:
        since = takewhile(lambda row: row.index > index, reversed(table.rows.finished.values()))
        ticks = (row.scheduled_at_ms for row in since if (row.project, row.job) == job)
    return changed_at(table, job, (tick_ms for tick_ms in ticks if tick_ms <= until_ms)) > index


def may_have_forgotten(table: Table, index: int, *, stale: bool) -> bool:
    """Return whether the table can have forgotten that an input has changed after the work of a tick began.

    Args:
        index: the log index at which the work began.
        stale: the tick is stale. Only that remains of an ordinary run which ended between two runs of the tick.
    """
    return stale or index < table.rows.forgotten_index


def is_undated(table: Table, job: JobKey, tick_ms: int) -> bool:
    """Return whether the table has forgotten the run that last changed the data of a tick."""
    return state_of(table, *job, tick_ms) in _CHANGED and not changed_at(table, job, (tick_ms,))
