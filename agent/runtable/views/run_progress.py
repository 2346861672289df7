"""How far an unfinished run has come, as users see it: what `late` means is decided here for all of them."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.runtable.rows.model import InstanceState, Origin, Run, RunState

LATE_MS: Final = 5 * 60_000


class Progress(StrEnum):
    """What an unfinished run does."""

    WAITING = "waiting"  # for its dependencies, or for a repair
    QUEUED = "queued"  # could start: for a slot, a pool, or an earlier run of its job
    LATE = "late"  # the same, by its schedule, for longer than LATE_MS
    RUNNING = "running"


def progress_of(run: Run, now_ms: int) -> Progress:
    """Return what an unfinished run does at a time."""
    if _waits(run):
        return Progress.WAITING
    if run.state is not RunState.QUEUED:
        return Progress.RUNNING
    late_ms = late_from_ms(run)
    return Progress.LATE if late_ms is not None and late_ms <= now_ms else Progress.QUEUED


def late_from_ms(run: Run) -> int | None:
    """Return when a queued run counts as late, or None if it never does: no schedule has created it, or it waits."""
    if run.origin is not Origin.SCHEDULE or run.state is not RunState.QUEUED or _waits(run):
        return None
    if run.lends:  # it has waited for its place only since its dependencies were met
        return run.deadline_ms - run.queue_timeout_ms + LATE_MS
    could_start_ms = (instance.since_ms for instance in run.instances if instance.state is InstanceState.SCHEDULED)
    return next(could_start_ms, run.created_at_ms) + LATE_MS


def _waits(run: Run) -> bool:
    sensors = (instance for instance in run.instances if instance.plan.sensor is not None)
    return bool(run.claimed) or any(gate.waits for gate in run.gates) or any(not sensor.final for sensor in sensors)
