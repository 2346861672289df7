"""The simulated driver between replica and core, with the real queues of proposals and reads.

`tests.simulator.member` carries out each Ready, by the same rules as `agent.replication.driver.Driver`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from agent.errors import Refusal
from agent.replication.catch_up import SharedCatchUp
from agent.replication.cluster_clock import ClusterClock
from agent.replication.history_writer import HistoryWriter
from agent.replication.pending import Proposals, Reads, fail
from agent.replication.replica import Replica
from agent.replication.tick_clock import TICK_S
from agent.util.notify import Notify
from consensus.configuration import ConfChange
from consensus.errors import ProposalDropped
from consensus.messages import NONE, Entry
from consensus.node import Node, Status
from consensus.ready import ReadState, Role

if TYPE_CHECKING:
    from tests.chaos.cluster import Host


class SimulatedDriver:
    """See `agent.replication.driver.Driver`: what is named alike is alike."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._proposals, self._reads = Proposals(), Reads()
        self._ticks = 0
        self._floors: dict[bytes, int] = {}  # of each round of reads: what somebody had been told when it began
        self._scheduled = False
        self.failure = None
        self.leader_contact_s: float | None = None
        self.contacts = SimpleNamespace(quiet=frozenset)  # silent agents get work too, so that more goes wrong
        self.applied_term = host.disk.storage.snapshot().meta.term if host.disk.snapshot_index else 0

    @property
    def node(self) -> Node:
        """The core."""
        assert self._host.node is not None
        return self._host.node

    @property
    def leads(self) -> bool:
        """See Driver."""
        return self.node.role is Role.LEADER and self.applied_term == self.node.term

    def submit(self, data: bytes, *, term: int | None = None) -> asyncio.Future[Any]:
        """See Driver."""
        future: asyncio.Future[Any] = self._host.loop.create_future()
        self._proposals.add(data, future, self._ticks, term)
        self.wake()
        return future

    async def propose(self, data: bytes) -> Any:
        """See Driver."""
        return await self.submit(data)

    async def read_index(self) -> int:
        """See Driver."""
        future: asyncio.Future[int] = self._host.loop.create_future()
        self._reads.add(future)
        self.wake()
        return await future

    def status(self) -> Status:
        """See Driver."""
        return self.node.status()

    def delay_s(self, node: int) -> float:
        """See Driver."""
        return self.node.delay_ticks(node) * TICK_S

    def change_members(self, change: ConfChange) -> None:
        """See Driver."""
        if not self._host.propose_conf_change(change):
            raise Refusal("no_leader", "the change of members was dropped", 503)
        self.wake()

    def wake(self) -> None:
        """Take a turn soon."""
        if not self._scheduled:
            self._scheduled = True
            self._host.loop.call_soon(self.turn)

    def turn(self) -> None:
        """Give the core what has come."""
        self._scheduled = False
        if self._host.loop.dead:
            return
        self._take_proposals()
        context = self._reads.begin_round(self._ticks, self.node.term, self.node.leader)
        if context is not None:
            self._floors[context] = self._host.cluster.known
            self.node.read_index(context)
        self._host.cluster.observer.look(self._host)
        self._host.pump()

    def _take_proposals(self) -> None:
        if not self._proposals.queued:
            return
        if self.node.role is Role.LEADER:
            self._propose()
        elif self.node.leader != NONE:
            self._proposals.refuse_queued(Refusal("no_leader", "another member leads; ask that one", 503))

    def _propose(self) -> None:
        batch = self._proposals.take(self.node.term)
        first = self.node.last_index + 1
        try:
            if batch:
                self.node.propose(*(one.data for one in batch))
        except ProposalDropped as error:
            for one in batch:
                fail(one.future, Refusal("no_leader", str(error), 503))
        else:
            self._proposals.place(batch, first, self.node.term, self._ticks)

    # -- what the member says ----------------------------------------------------------------------------------------

    def tick(self) -> None:
        """A tick has passed."""
        self._ticks += 1
        self._proposals.expire(self._ticks)
        self._reads.expire(self._ticks)
        self.turn()

    def confirmed(self, state: ReadState) -> None:
        """A round of reads is confirmed."""
        self._host.cluster.observer.may_read(self._host, state.index, self._floors.pop(state.context, 0))
        self._reads.confirmed(state.context, state.index)
        self._reads.applied(self._host.machine.index)  # an idle cluster commits nothing that would wake them

    def applied(self, entry: Entry, result: Any) -> None:
        """An entry was applied."""
        self.applied_term = entry.term
        self._proposals.applied(entry, result)

    def restored(self, index: int, term: int) -> None:
        """A snapshot has taken the place of entries."""
        self.applied_term = term
        self._proposals.skipped(index)

    def advanced(self, index: int) -> None:
        """Everything up to there is applied."""
        self._reads.applied(index)


class SimulatedReplica(Replica):
    """The real one, above a simulated driver; what leaves the table is the checks' matter, not the history's."""

    def __init__(self, host: Host) -> None:
        # Not the base's: that wants a log and a history on disk.
        self.driver: Any = SimulatedDriver(host)
        self.table = host.rows.table
        self.history: Any = host.cluster.history
        self.paused_reason = None
        self.has_room = lambda: True
        self.leader_changes = 0
        self.clock = ClusterClock(host.wall_ms, lambda: round(1000 * host.boottime_s()))
        self.clock_ms: Callable[[], int] = self.clock.now_ms
        self.digests: Any = SimpleNamespace(kept={})  # the checks compare the tables
        self._waiting_for_clock = 0
        self.forward = None
        self._catch_up = SharedCatchUp(self.caught_up)
        self._changed = Notify()
        self._leader_changed = Notify()
        self.history_writer = HistoryWriter(cast("Any", self.history), 0, lambda: None)
