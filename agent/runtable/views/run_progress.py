"""How far an unfinished run has come, as users see it: what `late` means is decided here for all of them."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import InstanceState, Origin, Run, RunState
from agent.runtable.runs import reload_waits
from agent.runtable.table import Table

LATE_MS: Final = 5 * 60_000
ASKING: Final = "waiting for approval"


class Progress(StrEnum):
    """What an unfinished run does."""

    WAITING = "waiting"  # for its dependencies, a repair or reloads
    QUEUED = "queued"  # could start: for a slot, a pool, or an earlier run of its job
    LATE = "late"  # the same, by its schedule, for longer than LATE_MS
    RUNNING = "running"
    APPROVAL = "approval"  # an instance is waiting for approval; others may run


def progress_of(run: Run, now_ms: int) -> Progress:
    """Return what an unfinished run does at a time."""
    if _waits(run):
        return Progress.WAITING
    if run.state is not RunState.QUEUED:
        return Progress.APPROVAL if asks(run) else Progress.RUNNING
    late_ms = late_from_ms(run)
    return Progress.LATE if late_ms is not None and late_ms <= now_ms else Progress.QUEUED


def asks(run: Run) -> bool:
    """Return whether a run is waiting for approval."""
    return any(instance.asks for instance in run.instances)


def asking_ticks(table: Table, project: str, job: str) -> list[int]:
    """Return the ticks of a job whose runs are waiting for approval, in order."""
    unfinished = table.listing.newest(project, job) if table.asking else ()
    runs = [table.rows.runs[run_id] for run_id in unfinished if run_id in table.asking]
    return sorted({run.scheduled_at_ms for run in runs if run.origin in TICK_ORIGINS})


def late_from_ms(run: Run) -> int | None:
    """Return when a queued run counts as late, or None if it never does: no schedule has created it, or it waits."""
    if run.origin is not Origin.SCHEDULE or run.state is not RunState.QUEUED or _waits(run):
        return None
    if run.lends:  # it has waited for its place only since its dependencies were met
        return run.deadline_ms - run.queue_timeout_ms + LATE_MS
    could_start_ms = (instance.since_ms for instance in run.instances if instance.state is InstanceState.SCHEDULED)
    return next(could_start_ms, run.created_at_ms) + LATE_MS


def _waits(run: Run) -> bool:
    if reload_waits.is_waiting(run):
        return True
    sensors = (instance for instance in run.instances if instance.plan.sensor is not None)
    return bool(run.claimed) or any(gate.waits for gate in run.gates) or any(not sensor.final for sensor in sensors)
