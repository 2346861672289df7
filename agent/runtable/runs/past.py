"""Runs that depend on their past: each waits until the run of the tick before has done its work.

The newest earlier tick with a run decides, also if a replay or another scheduler created that run. Runs that
`start_within` or `overlap` has ended do not count. Without an earlier run nothing is waited for.

The wait is the first gate of the run. Until it is open, the run has no place among the active runs of its job and its
other gates are not judged. So an earlier run that is brought back always finds a place. Then the run takes its place as
a new one does (`concurrency.py`).
"""

from __future__ import annotations

from collections.abc import Collection

from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.gate_rows import GateKind, GatePlan, GateState
from agent.runtable.rows.model import RUN_SUCCESSFUL, FinishedRow, Origin, Past, Run
from agent.runtable.runs import concurrency, gates
from agent.runtable.table import Table
from agent.runtable.ticks.tick_runs import counting_run


def gates_of(table: Table, cmd: c.SubmitRun) -> tuple[GatePlan, ...]:
    """Return the gates of a new run, with that for its past if it depends on it."""
    if (
        not cmd.depends_on_past
        or cmd.origin not in {Origin.SCHEDULE, Origin.REPLAY}
        or table.rows.level < levels.SCHEDULES
    ):
        return cmd.gates
    plan = GatePlan(GateKind.PAST, cmd.project, cmd.job, timeout_ms=cmd.queue_timeout_ms)
    return (plan, *cmd.gates)


def past_run(table: Table, run: Run | FinishedRow) -> tuple[str, Run | FinishedRow] | None:
    """Return the run that this one waits for, or None if there is no earlier one."""
    return run_before(table, run.project, run.job, run.scheduled_at_ms)


def run_before(table: Table, project: str, job: str, tick_ms: int) -> tuple[str, Run | FinishedRow] | None:
    """Return the run that one of this tick would wait for, or None."""
    before_ms = table.past.before((project, job), tick_ms)
    return None if before_ms is None else counting_run(table, project, job, before_ms)


def has_done_its_work(past: Run | FinishedRow) -> bool:
    """Return whether a run allows those of later ticks to start."""
    return isinstance(past, FinishedRow) and (past.state in RUN_SUCCESSFUL or past.past is Past.DONE)


def verdict(table: Table, run: Run) -> GateState:
    """Return the new state of the gate of a run that waits for its past.

    A failed run can be repeated, so the gate waits. A run of the same replay cannot, before the replay is over.
    """
    found = past_run(table, run)
    if found is None or has_done_its_work(found[1]):
        return GateState.OPEN
    ended = isinstance(found[1], FinishedRow)
    return GateState.FAILED if ended and run.replay and found[1].replay == run.replay else GateState.WAITING


def close_again(table: Table, returned: Collection[Run]) -> list[str]:
    """Let runs that have not begun wait for their past again, because it is brought back with them or alone.

    They give their places back, which it may need. Returns the ids of the changed runs.
    """
    changed = []
    ids = {run.id for run in returned}
    for later in [later for run in returned for later in table.past.next_runs(run)]:
        allowed = bool(later.gates) and later.gates[0].plan.kind is GateKind.PAST and not later.behind
        if allowed and not later.ending and (later.id in ids or not later.begun):
            gates.close(later, 0, table.rows.time_ms)
            concurrency.give_back(table, later)
            changed += [later.id, *concurrency.start_held(table, concurrency.job_of(later))]
    return changed


def settle(table: Table, run: Run) -> list[str]:
    """Let a run go on if its past allows it now. Return the ids of other runs that this has changed."""
    if not run.behind or run.ending:
        return []
    state = verdict(table, run)
    gates.set_gate_state(table, run, 0, state)
    if state is not GateState.OPEN:
        return []
    gates.restart(run, table.rows.time_ms)
    *others, _own = concurrency.accept(table, run)
    return others
