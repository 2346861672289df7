"""The one list of the loops that decide for the cluster. Every agent runs them, and they act while it leads.

The daemon, the harness of the API's tests and the simulations all take them from here.
"""

# ruff: noqa: PLW0108  the lambdas look up use cases that do not exist yet

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final

from agent.leader.dispatcher import lead
from agent.leader.http_sensors import HttpGates
from agent.leader.notify.notifier import Notifier
from agent.leader.replay_scheduler import run_replays
from agent.leader.schedules.record_fills import run_record_fills
from agent.leader.schedules.scheduler import run_schedules
from agent.leader.schedules.tick_deadlines import run_tick_deadlines
from agent.leader.triggered_runs import run_triggered
from agent.leader.worker_updates import run_worker_updates
from agent.replication.replica import Replica
from agent.runtable.table import Table
from agent.services import Service

Loop = Callable[[], Coroutine[Any, Any, None]]
OF_REQUESTED_RUNS: Final = ("http gates", "planner", "replays", "worker updates")  # a private agent has only these


def leader_loops(
    service: Service, notifier: Notifier, silent: Callable[[], frozenset[int]] = frozenset, *, lazily: bool = False
) -> dict[str, Loop]:
    """Return the loops by name. Each ends when cancelled.

    Args:
        silent: returns the nodes that get no work now.
        lazily: data tracking is loaded in a thread, once the cluster has something to track.
    """
    context = service.context
    replica = service.context.replica
    if not lazily:
        service.add_tracking()

    def tracking(loop: Loop) -> Loop:
        return partial(_run_with_tracking, service, loop)

    acting: dict[str, Loop] = {
        "http gates": HttpGates(replica, context.renderer, context.fetch_missing, context.proxy).run_forever,
        "planner": partial(lead, replica, silent),
        "repairs": tracking(partial(_run_repairs, service)),
        "automatic repairs": tracking(lambda: service.automatic_repairs.run_forever()),
        "replays": partial(run_replays, replica, service.replays.gates_of),
        "schedules": partial(run_schedules, replica, service.scheduled_runs),
        "triggered runs": partial(run_triggered, replica, service.triggered_runs.make),
        "tick deadlines": partial(run_tick_deadlines, replica, service.tick_alerts.rules_of),
        "DAG deadlines": service.dag_deadlines.run_forever,
        "asset watchers": service.publishers.run_forever,
        "doubts": tracking(lambda: service.doubts.run_forever()),
        "problem alerts": tracking(lambda: service.problem_alerts.run_forever()),
        "stale alerts": tracking(lambda: service.stale_alerts.run_forever()),
        "notifier": notifier.run_forever,
    }
    return {
        "tick records": partial(run_record_fills, replica, context.load),
        "stale ticks": tracking(lambda: service.stale.run_forever()),
        "worker updates": partial(run_worker_updates, replica),
        **unless_paused(replica, acting),
    }


async def _run_with_tracking(service: Service, loop: Loop) -> None:
    """Run a loop of data tracking. A cluster that has never had a project or a run has nothing to track."""
    replica = service.context.replica
    while not (service.has_tracking or _is_in_use(replica.table)):
        await asyncio.shield(replica.changed())
    await service.load_tracking()
    await loop()


def _is_in_use(table: Table) -> bool:
    rows = table.rows
    return any((rows.projects, rows.runs, rows.finished, rows.announced))


async def _run_repairs(service: Service) -> None:
    from agent.days.parts import Stock, run_repairs  # loaded by now

    context = service.context

    def stock() -> Stock:
        if context.values is None:
            return Stock()
        local = context.values.local
        return Stock(local.of_jobs, local.sizes, local.limits.bytes_max, local.changes)

    await run_repairs(context.replica, service.repairs.ticks, service.stale.hurry, stock)


def unless_paused(replica: Replica, loops: Mapping[str, Loop]) -> dict[str, Loop]:
    """Delay loops until the table is known and has no pause. Only a new generation begins one, so it cannot return."""

    async def run(loop: Loop) -> None:
        while not replica.applied_index or replica.table.rows.pause is not None:
            await asyncio.shield(replica.changed())
        await loop()

    return {name: partial(run, loop) for name, loop in loops.items()}
