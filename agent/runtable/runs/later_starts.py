"""Runs that start at a later time (docs/design/reads.md#waiting).

Such a run waits at its first gate, without a place among the runs of its job and without a time-out. The gate's
deadline is a fixed time, which no pause, retry or corrected clock moves. From then on the run queues like a new one,
and `start_within_ms` counts.
"""

from __future__ import annotations

from collections.abc import Iterator

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan, GateState
from agent.runtable.rows.messages import Message
from agent.runtable.rows.model import Reason, Run
from agent.runtable.runs import lifecycle
from agent.runtable.table import Table


def gates_of(cmd: c.SubmitRun) -> tuple[GatePlan, ...]:
    """Return the gate at which a new run waits for its time, if it has one."""
    return () if cmd.start_at_ms is None else (GatePlan(GateKind.TIME, timeout_ms=None, at_ms=cmd.start_at_ms),)


def is_ahead(table: Table, run: Run) -> bool:
    """Return whether a run has a start time that has not come yet."""
    return run.start_at_ms is not None and run.start_at_ms > table.rows.time_ms


def verdict(table: Table, run: Run) -> GateState:
    """Return the new state of the gate."""
    return GateState.WAITING if is_ahead(table, run) else GateState.OPEN


def is_late(table: Table, run: Run) -> bool:
    """Return whether a run whose gate has just opened has missed its start, as after an outage."""
    due_ms = None if run.start_at_ms is None else run.start_due_ms
    return due_ms is not None and due_ms <= table.rows.time_ms


def due_with(table: Table, run: Run) -> list[str]:
    """Return the IDs of all due runs of a due run's job, by time and then in the order of their requests."""
    waiting = map(table.rows.runs.__getitem__, table.concurrency.behind((run.project, run.job)))
    due = (other for other in waiting if other.waits_for_time and not is_ahead(table, other))
    return [other.id for other in sorted(due, key=lambda other: (other.start_at_ms, other.created_at_ms, other.id))]


def present_runs(table: Table, project: str, job: str) -> Iterator[Run]:
    """Yield a job's unfinished runs, newest first, without those that wait for their time."""
    runs = map(table.rows.runs.__getitem__, table.listing.newest(project, job))
    return (run for run in runs if not run.waits_for_time)


def restored(table: Table) -> None:
    """Fail the runs whose time has passed before a restored cluster began to work. The saved one may have run them."""
    for run in table.rows.runs.values():
        if run.waits_for_time and not is_ahead(table, run):
            lifecycle.give_up(table, run, Reason.LATE, Message.RESTORED.coded())
            table.woken.append(run.id)
