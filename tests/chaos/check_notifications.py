"""Checks of notifications: each is delivered at least once and under one key, or given up with a reason."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.model import RunState
from agent.runtable.rows.notification_rows import Event, EventKind
from agent.runtable.table import Table
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster

TOLD: Final = {
    RunState.SUCCESS: EventKind.SUCCESS,
    RunState.FAILED: EventKind.FAILURE,
    RunState.UPSTREAM_FAILED: EventKind.FAILURE,
}


class NotificationChecks:
    """See the module."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._pending: dict[str, Event] = {}
        self._over: set[str] = set()

    def look(self, table: Table, command: codec.AnyCommand | None, steps: Sequence[Step]) -> None:
        """After each entry. command: None = it was refused."""
        events = table.rows.events
        new = [event for event_id, event in events.items() if event_id not in self._pending]
        for event in new:
            if event.id in self._over and not isinstance(command, c.RetryEvent):
                raise Violation(f"an event has one key, which is never given again (R23): {event}")
        for event_id in self._pending.keys() - events.keys():
            self._ended(table, self._pending[event_id])
        for step in steps:
            if step.new.final:
                self._check_told(step, new)
        self._pending = dict(events)

    def _check_told(self, step: Step, new: list[Event]) -> None:
        run = step.new
        wanted = [one.endpoint for one in run.wants if one.on is TOLD.get(run.state)]
        told = [one.endpoint for one in new if one.run_id == run.id and one.kind is TOLD.get(run.state)]
        if sorted(wanted) != sorted(told):
            raise Violation(f"who asked to be told is: {run.id} ended {run.state}, {wanted}, and events for {told}")

    def _ended(self, table: Table, event: Event) -> None:
        """It is not pending any more."""
        self._over.add(event.id)
        endpoints = self._cluster.endpoints
        given_up = table.rows.given_up.get(event.id)
        if given_up is None:
            good = endpoints.taken[event.id] > 0
            self._cluster.counts["events delivered"] += 1
            self._cluster.counts["events delivered again"] += endpoints.taken[event.id] - 1
        else:
            refused = event.id in endpoints.refused
            good = bool(given_up.error) and (refused or table.rows.time_ms >= event.give_up_ms)
            self._cluster.counts["events given up"] += 1
        if not good:
            raise Violation(f"delivered, or given up by its deadline (R23): {event}, {given_up}")
