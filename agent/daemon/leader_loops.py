"""The one list of the loops that decide for the cluster. Every agent runs them, and they act while it leads.

The daemon, the harness of the API's tests and the simulations all take them from here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final

from agent.days.reconciler.headway import Stock
from agent.days.reconciler.reconciler import run_repairs
from agent.leader.dispatcher import lead
from agent.leader.http_sensors import HttpGates
from agent.leader.notify.notifier import Notifier
from agent.leader.replay_scheduler import run_replays
from agent.leader.schedules.record_fills import run_record_fills
from agent.leader.schedules.scheduler import run_schedules
from agent.leader.schedules.tick_deadlines import run_tick_deadlines
from agent.leader.worker_updates import run_worker_updates
from agent.replication.replica import Replica
from agent.services import Service

Loop = Callable[[], Coroutine[Any, Any, None]]
OF_REQUESTED_RUNS: Final = ("http gates", "planner", "replays", "worker updates")  # a private agent has only these


def leader_loops(
    service: Service, notifier: Notifier, silent: Callable[[], frozenset[int]] = frozenset
) -> dict[str, Loop]:
    """Return the loops by name. Each ends when cancelled. silent: returns the nodes that get no work now."""
    context = service.context
    replica = service.context.replica

    def stock() -> Stock:
        if context.values is None:
            return Stock()
        local = context.values.local
        return Stock(local.of_jobs, local.sizes, local.limits.bytes_max, local.changes)

    acting: dict[str, Loop] = {
        "http gates": HttpGates(replica, context.renderer, context.fetch_missing, context.proxy).run_forever,
        "planner": partial(lead, replica, silent),
        "repairs": partial(run_repairs, replica, service.repairs.ticks, service.stale.hurry, stock),
        "automatic repairs": service.automatic_repairs.run_forever,
        "replays": partial(run_replays, replica, service.replays.gates_of),
        "schedules": partial(run_schedules, replica, service.scheduled_runs),
        "tick deadlines": partial(run_tick_deadlines, replica, service.tick_alerts.rules_of),
        "doubts": service.doubts.run_forever,
        "problem alerts": service.problem_alerts.run_forever,
        "stale alerts": service.stale_alerts.run_forever,
        "notifier": notifier.run_forever,
    }
    return {
        "tick records": partial(run_record_fills, replica, context.load),
        "stale ticks": service.stale.run_forever,
        "worker updates": partial(run_worker_updates, replica),
        **unless_paused(replica, acting),
    }


def unless_paused(replica: Replica, loops: Mapping[str, Loop]) -> dict[str, Loop]:
    """Delay loops until the table is known and has no pause. Only a new generation begins one, so it cannot return."""

    async def run(loop: Loop) -> None:
        while not replica.applied_index or replica.table.rows.pause is not None:
            await asyncio.shield(replica.changed())
        await loop()

    return {name: partial(run, loop) for name, loop in loops.items()}
