"""An autoscaler that starts ephemeral agents, and ends them by SIGTERM or with their host.

The leader's real autopilot adds and removes them. An agent that crashes or is removed joins anew on the same host, with
the journal, the engine and the watchdog of its predecessor.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final, cast

from agent.errors import PrimeError
from agent.runtable import commands as c
from agent.runtable.table import Table
from consensus.storage import MemoryStorage
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster, Host

AGENTS_MAX: Final = 4
BULK_MAX: Final = 7  # agents after a bulk join
AGAIN_MS: Final = 1000


class Autoscaler:
    """Of one cluster."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster

    def _agents(self) -> list[Host]:
        return [host for host in self._cluster.hosts() if host.ephemeral_epoch]

    def add(self, _rng: random.Random) -> bool:
        """Start an agent on a new host."""
        has_room = len(self._agents()) < AGENTS_MAX
        if has_room:
            self._start(None)
        return has_room

    def grow_to(self, size: int = BULK_MAX) -> bool:
        """Start all missing agents at once."""
        missing = size - len(self._agents())
        for _ in range(missing):
            self._start(None)
        return missing > 0

    def terminate_half(self, rng: random.Random) -> bool:
        """Send SIGTERM to half of the agents at once."""
        agents = [host.agent for host in self._agents() if host.agent is not None and not host.paused]
        for agent in rng.sample(agents, len(agents) // 2):
            agent.terminate()
        return len(agents) > 1

    def terminate(self, rng: random.Random) -> bool:
        """Send SIGTERM to an agent, perhaps for the second time."""
        agents = [host.agent for host in self._agents() if host.agent is not None and not host.paused]
        if agents:
            rng.choice(agents).terminate()
        return bool(agents)

    def kill(self, rng: random.Random) -> bool:
        """Delete the host of an agent, with all its local work."""
        hosts = self._agents()
        if hosts:
            host = rng.choice(hosts)
            self._cluster.lose(host)
            host.reboot()
        return bool(hosts)

    def remove_all(self) -> None:
        """Scale to zero, and stay there."""
        for host in self._agents():
            if host.agent is not None:
                host.agent.terminate()
        if self._agents():
            self._cluster.agenda.after(AGAIN_MS, self.remove_all)

    def ended(self, host: Host, *, for_good: bool) -> None:
        """End an agent whose process has exited or crashed. A dead watchdog needs a successor to be replaced."""
        if not host.gone:
            self._cluster.lose(host)
            if not (for_good and host.watchdog.alive):
                self._start(host)

    def _start(self, before: Host | None) -> None:
        cluster = self._cluster
        host = cast("Host", cluster._add(max(cluster.members) + 1, MemoryStorage()))
        host.ephemeral_epoch = 1
        if before is not None:
            host.succeed(before)
            cluster.counts["agents that joined anew"] += 1
        cluster.start(host)
        self._join(host)

    def _join(self, host: Host) -> None:
        """Have a durable agent propose the row, as `Components.let_in` does, until the table has it."""
        table = self._cluster.checks.newest
        if host.gone or (table is not None and host.name in {*table.rows.agents, *table.rows.removed}):
            return
        durable = [other for other in self._cluster.hosts() if not other.ephemeral_epoch and other.agent is not None]
        if durable:
            asked = host.rng.choice(durable)
            asked.loop.create_task(self._let_in(asked, host))
        self._cluster.agenda.after(AGAIN_MS, self._join, host)

    async def _let_in(self, asked: Host, host: Host) -> None:
        assert asked.agent is not None
        row = host.row()
        row.slots, row.executors = 0, ()
        try:
            await asked.agent.replica.propose(c.AgentUp(asked.wall_ms(), row))
        except PrimeError:
            self._cluster.counts["joins that were repeated"] += 1

    def check(self, table: Table, command: c.Command) -> None:
        """Check an accepted command: an ephemeral agent never votes, and gets only work that can move."""
        for host in self._agents():
            if host.node is not None and host.id in host.node.config.voters:
                raise Violation(f"an ephemeral agent never votes (P7): {host.name} does")
        if isinstance(command, c.Assign | c.Adopt):
            agent = table.rows.agents[command.to if isinstance(command, c.Adopt) else command.agent]
            instance = table.rows.runs[command.run_id].instance(command.instance)
            assert instance is not None
            self._cluster.counts["attempts of ephemeral agents"] += agent.ephemeral
            if (leader := self._cluster.leader()) is not None:
                self._cluster.counts["attempts of delayed learners"] += agent.node in leader.raft.turns.delayed
            if agent.ephemeral and not instance.plan.rerun:
                raise Violation(f"only work that can move (P3): {agent.id} gets {command.run_id}/{command.instance}")
