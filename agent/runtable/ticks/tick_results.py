"""The state that a run gives its tick."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.gate_rows import GateKind, TriggerRule
from agent.runtable.rows.model import FinishedRow, Instance, InstanceState, Origin, Past, Reason, Run, RunState
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks import fan_in
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.runtable.ticks.tick_runs import counting_run

_BY_PAST: Final = {
    (Past.DONE, RunState.FAILED): TickState.FAILED_AFTER_TASK,
    (Past.DONE, RunState.CANCELLED): TickState.CANCELLED_AFTER_TASK,
    (Past.IGNORED, RunState.FAILED): TickState.STARTED_LATE,
    (Past.IGNORED, RunState.SKIPPED): TickState.OVERLAP_SKIPPED,
    (Past.IGNORED, RunState.CANCELLED): TickState.OVERLAP_CANCELLED,
}


def state_of_row(row: Run | FinishedRow) -> TickState:
    """Return the state of a tick as far as the row of its run tells it."""
    if isinstance(row, Run):
        return TickState.RUNNING
    if row.past is Past.REJECTED:
        return TickState.MARKED_FAILED
    if row.origin is Origin.EXTERNAL and row.state is RunState.FAILED:
        return TickState.FAILED_ELSEWHERE
    if row.past is Past.DONE and row.state is RunState.UPSTREAM_FAILED:  # it was brought back, and a gate ended it
        return TickState.FAILED_AFTER_TASK
    return _BY_PAST.get((row.past, row.state), TickState(row.state))


def result_of(table: Table, run: Run, row: FinishedRow) -> TickState:
    """Return the state of the tick of a run that has ended. row: its small row, which is in the table."""
    state = state_of_row(row)
    if state is TickState.FAILED and any(map(_was_lost, run.instances)):
        return TickState.LOST
    if state is TickState.SKIPPED and run.shut_by is not None and fan_in.awaits_history(table, run.shut_by.plan):
        return TickState.NEW_PARTITION
    if state is TickState.SKIPPED and _drops_data(table, run):
        return TickState.INPUT_SKIPPED
    if row.past is not Past.IGNORED or run.state is RunState.SUCCESS:
        return state
    first = run.origin is Origin.SCHEDULE and not run.retried and not run.repeats
    if first and counting_run(table, run.project, run.job, run.scheduled_at_ms) is None:
        return state
    return TickState.CANCELLED  # somebody wanted this tick, so later ones must not pass over it


def _drops_data(table: Table, run: Run) -> bool:
    """Return whether skipped ticks of a dependency have skipped a run, although it has other ticks too (P13)."""
    plan = run.shut_by.plan if run.shut_by is not None else None
    if plan is None or plan.kind is not GateKind.TICKS or plan.rule is not TriggerRule.ALL_SUCCESS:
        return False
    return any(state != RunState.SKIPPED for state in awaited_tick_states(table, plan))


def _was_lost(instance: Instance) -> bool:
    """Return whether an instance that must not be repeated automatically has failed with work of unknown result."""
    if instance.state is not InstanceState.FAILED:
        return False
    last = instance.last
    if last is not None and last.may_have_finished:
        return True
    if instance.plan.rerun:
        return False
    by_engine = instance.reason is Reason.EXECUTOR_ERROR and last is not None and last.started_at_ms is not None
    return instance.unproven or by_engine or instance.reason in {Reason.AGENT_LOST, Reason.FENCED}
