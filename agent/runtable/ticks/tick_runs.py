"""The run that stands for a tick: the newest that the schedule or a replay created, or that was imported.

The table forgets finished runs. The job's tick record still has their states.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Final

from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import FinishedRow, Run, RunState, tick_key
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_record import state_of

ENDED_AS: Final = {
    TickState.SUCCESS: RunState.SUCCESS,
    TickState.SKIPPED: RunState.SKIPPED,
    TickState.OVERLAP_SKIPPED: RunState.SKIPPED,
    TickState.INPUT_SKIPPED: RunState.SKIPPED,
    TickState.FAILED: RunState.FAILED,
    TickState.FAILED_AFTER_TASK: RunState.FAILED,
    TickState.FAILED_ELSEWHERE: RunState.FAILED,
    TickState.MARKED_FAILED: RunState.FAILED,
    TickState.LOST: RunState.FAILED,
    TickState.STARTED_LATE: RunState.FAILED,
    TickState.CANCELLED: RunState.CANCELLED,
    TickState.CANCELLED_AFTER_TASK: RunState.CANCELLED,
    TickState.OVERLAP_CANCELLED: RunState.CANCELLED,
    TickState.UPSTREAM_FAILED: RunState.UPSTREAM_FAILED,
}
"""The final state of the newest run of a tick, by the tick's state."""


def run_state(table: Table, run_id: str) -> RunState | None:
    """Return the state of an unfinished or finished run; None = the table has forgotten it."""
    row = table.rows.runs.get(run_id) or table.rows.finished.get(run_id)
    return row.state if row is not None else None


def replayed_state(table: Table, plan: GatePlan, tick_ms: int) -> RunState | None:
    """Return the state of the last run that the gate's replay has created of a tick; None = there is none."""
    run_id = table.rows.ticks.get(tick_key(plan.project, plan.job, tick_ms, plan.replay)) if plan.replay else None
    return run_state(table, run_id) if run_id is not None else None


def tick_run(table: Table, project: str, job: str, tick_ms: int) -> tuple[str, RunState] | None:
    """Return the newest run that stands for a tick, and its state; None = there is none yet.

    The id is "" if the table has forgotten the run. Manual runs and runs of pipelines never count, whatever their time.
    """
    newest = _newest(table, table.awaiting.runs_of(project, job, tick_ms))
    state = state_of(table, project, job, tick_ms)
    if state is TickState.NEW_PARTITION:  # any run was skipped for lack of history, or cancelled with its key
        return None
    recorded = ENDED_AS.get(state)
    if newest is not None and (isinstance(newest[1], Run) or recorded in {None, newest[1].state}):
        return newest[0], newest[1].state
    return None if recorded is None else ("", recorded)


def runs_of_ticks(table: Table, project: str, job: str, first_ms: int, last_ms: int) -> list[tuple[str, int, RunState]]:
    """Return the run that stands for each tick of a job in a period, by tick: its id, the tick and its state.

    Cost: proportional to all runs that the table knows, finished ones included.
    """
    rows = table.rows
    ticks = {
        row.scheduled_at_ms
        for row in chain[Run | FinishedRow](rows.finished.values(), rows.runs.values())
        if row.job == job and row.project == project and first_ms <= row.scheduled_at_ms <= last_ms
    }
    found = ((tick_run(table, project, job, tick_ms), tick_ms) for tick_ms in sorted(ticks))
    return [(run[0], tick_ms, run[1]) for run, tick_ms in found if run is not None and run[0]]


def counting_run(table: Table, project: str, job: str, tick_ms: int) -> tuple[str, Run | FinishedRow] | None:
    """Return the newest run of a tick that counts for later ticks (`past.py`)."""
    return _newest(table, filter(table.past.counts, table.awaiting.runs_of(project, job, tick_ms)))


def newer_run(table: Table, run_id: str, project: str, job: str, tick_ms: int) -> str | None:
    """Return the run that stands for a tick in place of an ended one, or None.

    A run that `start_within` or `overlap` has ended takes the place of none.
    """
    others = filter(table.past.counts, table.awaiting.runs_of(project, job, tick_ms))
    newest = _newest(table, (run_id, *others))
    return None if newest is None or newest[0] == run_id else newest[0]


def _newest(table: Table, run_ids: Iterable[str]) -> tuple[str, Run | FinishedRow] | None:
    """Return the newest of these runs that the table knows."""
    rows = table.rows
    found = ((run_id, rows.runs.get(run_id) or rows.finished.get(run_id)) for run_id in run_ids)
    return max(((run_id, row) for run_id, row in found if row is not None), key=_order, default=None)


def _order(found: tuple[str, Run | FinishedRow]) -> tuple[bool, int, str]:
    """Return the place of a run among those of its tick. An unfinished run is newer than any finished one."""
    run_id, row = found
    return (True, row.created_at_ms, run_id) if isinstance(row, Run) else (False, row.ended_index or row.index, run_id)
