"""Sensors: dependencies that run a command until it succeeds (docs/design/reads.md#waiting).

A sensor is an instance that comes before all others of its run. Each try is a short attempt, and between two tries the
instance is a row with a deadline. So it holds a slot only while its command runs (P10), and assignment, output and
fencing are those of every attempt.
"""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from agent.runtable.rows.messages import AnyMessage, Message, about, message_of
from agent.runtable.rows.model import INSTANCE_UNSUCCESSFUL, Instance, InstanceState, Reason, Run
from agent.runtable.table import Table

TRY_MS: Final = 600_000  # a try that takes longer is stopped and counts as not met: a command may hang


def of_run(run: Run) -> list[Instance]:
    """Return the sensors of a run. They come first (`plan_validation.py`)."""
    return list(takewhile(lambda instance: instance.plan.sensor is not None, run.instances))


def verdict(run: Run) -> InstanceState:
    """Return what the sensors of a run mean for its other instances, as the state of one instance before them.

    SUCCESS: they may start. PENDING: they wait. UPSTREAM_FAILED, SKIPPED: they end so.
    """
    states = {sensor.state for sensor in of_run(run)}
    if states & INSTANCE_UNSUCCESSFUL:
        return InstanceState.UPSTREAM_FAILED
    if InstanceState.SKIPPED in states:
        return InstanceState.SKIPPED
    return InstanceState.SUCCESS if states <= {InstanceState.SUCCESS} else InstanceState.PENDING


def begin(table: Table, run: Run, sensor: Instance) -> None:
    """Start the time of a sensor when it may first run. The run's own time begins after it (`start_time`)."""
    assert sensor.plan.sensor is not None
    sensor.until_ms = table.rows.time_ms + sensor.plan.sensor.within_ms
    run.deadline_ms = max(run.deadline_ms, sensor.until_ms + run.timeout_ms)
    table.deadlines.add_run(run)


def start_time(table: Table, run: Run) -> None:
    """Start the time of a run whose sensors have just ended."""
    waited = [sensor for sensor in of_run(run) if sensor.until_ms]
    if not waited or not all(sensor.final for sensor in waited):
        return
    for sensor in waited:
        sensor.until_ms = 0
    if not run.ending:
        run.deadline_ms = table.rows.time_ms + run.timeout_ms
        table.deadlines.add_run(run)


def after_try(run: Run, sensor: Instance, now_ms: int) -> tuple[InstanceState, Reason | None, AnyMessage]:
    """Return the state of a sensor that is not met, with reason and message."""
    assert sensor.plan.sensor is not None
    if verdict(run) in {InstanceState.UPSTREAM_FAILED, InstanceState.SKIPPED}:
        return InstanceState.SKIPPED, None, Message.OTHER_DEPENDENCY.coded()
    last = sensor.last
    tries = sensor.number - sensor.clears
    if now_ms < sensor.until_ms and not 0 < sensor.plan.sensor.tries_max <= tries:
        assert last is not None
        return InstanceState.UP_FOR_RETRY, last.reason, message_of(last)
    found = message_of(last) if tries and last is not None else ""
    message = about(f"not met in time, after {tries} tr{'y' if tries == 1 else 'ies'}", found)
    return InstanceState.SKIPPED if sensor.plan.sensor.skips else InstanceState.FAILED, Reason.TIMEOUT, message
