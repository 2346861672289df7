"""The leader's loop that sends a delayed learner the log as soon as its worker has to act.

It watches the open attempts rather than the commands, because many commands can stop an attempt: a cancellation, a
timeout, a failed sibling or a newer run. It only affects latency, since each learner also gets the log in its turn.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from agent.replication.replica import Replica
from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.model import Run, Slot
from agent.runtable.table import Table


class _Order(NamedTuple):
    """The fields of an open attempt that its worker acts on."""

    agent: str
    instance: str
    number: int
    must_stop: bool
    slot: Slot


class _Orders:
    """The orders as of the last check, by run."""

    def __init__(self) -> None:
        self._changes = Follower()
        self._by_run: dict[str, set[_Order]] = {}

    def changed_agents(self, table: Table) -> set[str]:
        """Return the agents whose orders were added, changed or withdrawn since the last call."""
        run_ids = self._changes.take(table.run_changes)
        if run_ids is None:
            run_ids = {run_id for keys in table.assigned.values() for run_id, _instance in keys} | self._by_run.keys()
        agents: set[str] = set()
        for run_id in run_ids:
            run = table.rows.runs.get(run_id)
            before = self._by_run.pop(run_id, set())
            now = _orders_of(run) if run is not None else set()
            if now:
                self._by_run[run_id] = now
            agents.update(order.agent for order in before ^ now)
        return agents


def _orders_of(run: Run) -> set[_Order]:
    return {
        _Order(attempt.agent, instance.plan.name, attempt.number, attempt.stop_wanted is not None, attempt.slot)
        for instance in run.instances
        if (attempt := instance.open_attempt) is not None
    }


async def run_worker_updates(replica: Replica) -> None:
    """Update workers while this agent leads a cluster with delayed learners. Ends when cancelled."""

    def is_needed() -> bool:
        return replica.leads and replica.has_delayed_learners

    orders = _Orders()
    while True:
        changed = replica.changed_if(is_needed)
        if is_needed():
            agents = replica.table.rows.agents
            due = orders.changed_agents(replica.table)
            for name in sorted(due & agents.keys()):
                replica.update_learner(agents[name].node)
        else:
            orders = _Orders()
        await asyncio.shield(changed)
