"""Whether the successful part of a failed run has read data that has changed since. A repair must not keep it then."""

from __future__ import annotations

from collections.abc import Sequence

from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.reuse.kept_work import has_worked
from agent.days.stale import lookback
from agent.lineage.builds import changed_inputs
from agent.lineage.changes import is_undated, may_have_forgotten
from agent.lineage.job_keys import path_in, present_key, present_path, record_of
from agent.lineage.times import Tick
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import WROTE, TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks.stale_ticks import filled_index, read_index, read_ms
from agent.runtable.ticks.tick_data import awaited, changed_at, ended_at


def has_new_input(
    table: Table,
    run: Run,
    inputs: TickInputs,
    own_past: Sequence[GatePlan],
    *,
    input_runs_again: bool = False,
    failed_start_index: int = 0,
) -> bool:
    """Return whether an input has changed after the successful work of a run began, or may have.

    A report's first step succeeds at 02:00, and its second one fails. If the day is loaded again at 09:00, the first
    step has read old data. The input of a load with `lookback` is its source, which changes with each new tick.

    Args:
        table: the run table.
        run: the earlier run of a tick.
        inputs: what the tick takes from upstream jobs.
        own_past: the earlier ticks of its own job on which it builds.
        input_runs_again: an input is about to run again.
        failed_start_index: the log index at which a failed dbt task began, if its work is to be kept; else 0.
    """
    if not failed_start_index and not any(has_worked(instance) for instance in run.instances):  # it has no work to keep
        return False
    if input_runs_again:
        return True
    if _predates_reload(table, run, inputs):
        return True
    task_index = failed_start_index or read_index(run)  # 0 if only hooks have succeeded
    # Else take the start of the hooks that filled the workspace, or else the end of the run.
    work_index = task_index or filled_index(run) or ended_at(table.rows.finished.get(run.id))
    for gate in own_past:
        if changed_at(table, (gate.project, gate.job), gate.ticks_ms) > work_index:
            return True
    if changed_inputs(table, inputs.reader, run.scheduled_at_ms, work_index):
        return True
    upstream_ticks = [Tick(*tick) for tick in (*inputs.ticks(), *inputs.late_ticks(), *awaited(own_past))]
    return _may_have_unrecorded_change(table, run, upstream_ticks, task_index)


def _predates_reload(table: Table, run: Run, inputs: TickInputs) -> bool:
    """Return whether a run began before a newer tick whose `lookback` or rolling window loads its day again."""
    key = present_key(table, path_in(run), run.created_at_ms)
    began_ms = read_ms(run) or run.created_at_ms  # 0 if only hooks have succeeded, or an earlier release has run it
    own = inputs.reader.own
    if lookback.is_overtaken(table, key, own, run.scheduled_at_ms, began_ms):
        return True
    return lookback.has_outdated(table, key, own.timeline, run.scheduled_at_ms, began_ms)


def _may_have_unrecorded_change(table: Table, run: Run, upstream_ticks: Sequence[Tick], task_index: int) -> bool:
    """Return whether a run's input may have changed, although the table knows of no upstream run after `task_index`.

    The table forgets old runs. If the tick's whole task has succeeded and is not stale, the input is unchanged all the
    same. Otherwise a forgotten upstream run counts as a change.
    """
    path = present_path(table, run)
    record = table.rows.records.get(path, TickRecord())
    is_flagged_stale = record.stale.covers(run.scheduled_at_ms)
    if record.states.at(run.scheduled_at_ms) in WROTE:  # its whole task has succeeded
        if not is_flagged_stale:
            return False
        if not any(_has_stale_data(table, tick) for tick in upstream_ticks):
            return True  # its stale input was skipped since, so the task must run again to end its staleness
    # No task has read anything, or the table has dropped no run since.
    if not task_index or not may_have_forgotten(table, task_index, stale=is_flagged_stale):
        return False
    return any(is_undated(table, tick.key, tick.tick_ms) for tick in upstream_ticks)


def _has_stale_data(table: Table, tick: Tick) -> bool:
    """Return whether the task of a tick has written data, and that data is stale."""
    record = record_of(table, tick.key)
    has_written = record.states.at(tick.tick_ms) in WROTE
    return has_written and record.stale.covers(tick.tick_ms)
