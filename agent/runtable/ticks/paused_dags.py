"""Paused DAGs (docs/design/ticks.md, "Paused DAGs").

A DAG is paused while its schedule is disabled. One that has never had a schedule has that switch in its row of
`TableImage.dags`. A run that a task or Airflow's API requests meanwhile waits at its first gate, without a place among
the runs of its job. So a manual run can still start.
"""

from __future__ import annotations

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan, GateState
from agent.runtable.rows.model import Run, TableImage
from agent.runtable.rows.schedule_rows import Dag, Off
from agent.runtable.table import Table


def off_of(rows: TableImage, key: str) -> Off | None:
    """Return why a job (`project/job`) is paused. None = it is enabled, or is no DAG."""
    return rows.schedules.get(key, rows.dags[key]).off if key in rows.dags else None


def put(table: Table, key: str, row: Dag | None) -> None:
    """Set the row of a DAG; None removes it."""
    if row is None:
        table.rows.dags.pop(key, None)
    else:
        table.rows.dags[key] = row
    table.schedule_changes.add(key)


def applied(table: Table, project: str, name: str, off: Off | None, *, is_dag: bool) -> None:
    """Note whether an applied job is a DAG. off: its pause, unless it was a DAG before."""
    key = f"{project}/{name}"
    if is_dag != (key in table.rows.dags):
        put(table, key, Dag(off) if is_dag else None)
    wake(table, project, name)


def gates_of(table: Table, cmd: c.SubmitRun) -> tuple[GatePlan, ...]:
    """Return the gate at which a new run waits for its paused DAG, if it must."""
    waits = isinstance(cmd, c.SubmitPausable) and off_of(table.rows, f"{cmd.project}/{cmd.job}") is not None
    return (GatePlan(GateKind.ENABLED, timeout_ms=cmd.queue_timeout_ms),) if waits else ()


def verdict(table: Table, run: Run) -> GateState:
    """Return the new state of that gate. Deleting a paused DAG starts none of its runs."""
    is_applied = run.job in table.rows.jobs.get(run.project, ())
    is_open = is_applied and off_of(table.rows, f"{run.project}/{run.job}") is None
    return GateState.OPEN if is_open else GateState.WAITING


def wake(table: Table, project: str, name: str) -> None:
    """Let `apply` look at the runs that wait for the pause of a job, in the order of their requests."""
    runs = (table.rows.runs[run_id] for run_id in table.concurrency.behind((project, name)))
    waiting = sorted((run.created_at_ms, run.id) for run in runs if run.gates[0].plan.kind is GateKind.ENABLED)
    table.woken += (run_id for _created_at_ms, run_id in waiting)
