"""Agents' records in one process: replicas with their histories, over a network in memory that can be cut.

Tests run them on virtual time (`tests/framework/virtual_time.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any

from agent.cluster.history_backfill import HistoryBackfill
from agent.cluster.rpc import Calls
from agent.config import election_time
from agent.errors import AgentStopped, Refusal
from agent.replication.peers import Peers
from agent.replication.replica import Replica, found
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Agent
from agent.store.history.history import History
from agent.util.clock import loop_time
from consensus.configuration import Change, ConfChange, ConfChangeKind
from consensus.disk.durable_log import DurableLog
from consensus.disk.wal_identity import Identity
from tests.framework.members import UnsyncedFiles
from tests.framework.waiting import async_until
from tests.runtable.builders import START_MS, Driver, task
from tests.transport.memory import Network, Transport
from transport.frames import Envelope


class Member:
    """One of them. `stop` and `start` are a process' end and beginning."""

    def __init__(self, cluster: Cluster, node: int) -> None:
        self.cluster, self.node = cluster, node
        self.election_s = election_time.DEFAULT_S  # from its next start on
        self.directory = cluster.root / str(node)
        self.tasks: list[asyncio.Task[Any]] = []

    def start(self, *, backfill: bool = True) -> None:
        """Open the files and join the network. backfill: fetch what is missing."""
        self.directory.mkdir(exist_ok=True)
        identity = Identity("c", self.node, 1)
        self.durable = DurableLog.open(self.directory / "log", identity, segment_bytes=256 * 1024, io=UnsyncedFiles())
        if self.node in self.cluster.founders:
            rows = [
                Agent(f"a{node}", 1, "", "", 4, ("mock",), "0", node=node, level=NEWEST)
                for node in self.cluster.founders
            ]
            found(self.durable, rows)
        peers = self.peers = Peers(self.node)
        self.transport = Transport(
            Envelope("c", 1, self.node, 1), self.cluster.network, peers.on_frames, bind=str(self.node)
        )
        for other in range(1, 6):
            self.transport.connect(other, str(other))
        peers.transport = self.transport
        self.calls = Calls(peers)
        self.history = History.open(self.directory / "history.db")
        self.replica = Replica(
            self.durable,
            peers,
            self.history,
            clock_ms=lambda: START_MS,
            snapshot_bytes=1 << 26,
            jitter=self.cluster.rng.randrange,
            election_s=self.election_s,
        )
        self.replica.clock.steady_ms = lambda: int(1000 * loop_time())
        self.backfill = HistoryBackfill(self.replica, self.calls)
        self.go(self.replica.run_forever())
        if backfill:
            self.go(self.backfill.run_forever())

    def go(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run this for as long as the member."""
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    async def stop(self, *, failed: bool = False) -> None:
        """Let go of the files and leave the network, as an agent does. failed: whether it has failed, by itself."""
        tasks, self.tasks = self.tasks, []
        if not tasks:
            return
        if failed:  # its loop tells that in a turn of its own, which a cancel must not come before
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for one in reversed(tasks):
            one.cancel()
        ended = await asyncio.gather(*tasks, return_exceptions=True)
        await self.replica.close()
        await self.calls.close()
        self.transport.close()
        assert any(isinstance(one, AgentStopped) for one in ended) == failed, ended
        assert all(isinstance(one, asyncio.CancelledError | AgentStopped) for one in ended), ended

    def ended(self) -> list[tuple[int, int, str]]:
        """What its history has: (index, ordinal, run)."""
        return [(*run.position, run.run_id) for run in self.history.after(0, 0, 100_000)]

    async def complete(self) -> None:
        """Wait until it has a table and lacks nothing."""
        await self.until(lambda: self.replica.applied_index and not self.backfill.missing_count)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait until something written or applied here has made the condition true."""

        async def news() -> None:
            waits = (self.replica.changed(), self.replica.history_writer.written())
            await asyncio.wait(waits, timeout=0.1, return_when=asyncio.FIRST_COMPLETED)

        await async_until(condition, news, 20)


class Cluster:
    """Some members, all voters at first."""

    def __init__(self, root: Path, size: int) -> None:
        self.root, self.rng, self.network = root, Random(1), Network()
        self.founders = tuple(range(1, size + 1))
        self.members = {node: Member(self, node) for node in self.founders}

    @property
    def up(self) -> list[Member]:
        """Those that run."""
        return [one for one in self.members.values() if one.tasks]

    async def leader(self, among: Iterable[int] = ()) -> Member:
        """Wait for a leader that has applied its own entry."""
        async with asyncio.timeout(20):
            while True:
                for one in self.up:
                    if one.replica.leads and (not among or one.node in among):
                        return one
                await asyncio.sleep(0.01)

    def cut(self, *groups: Iterable[int]) -> None:
        """Let only members of the same group hear each other; none = everybody."""
        sides = [{str(node) for node in group} for group in groups]
        self.network.lose = lambda sender, receiver: (
            bool(sides) and not any(sender in side and receiver in side for side in sides)
        )

    async def add(self, node: int) -> Member:
        """Let one in that is no member yet, as a learner: its log begins empty."""
        member = self.members[node] = Member(self, node)
        member.start()
        leader = await self.leader()
        leader.replica.driver.change_members(ConfChange((Change(ConfChangeKind.ADD_LEARNER, node),)))
        return member


@asynccontextmanager
async def cluster(root: Path, size: int = 3) -> AsyncIterator[Cluster]:
    """A cluster that runs and has a project, and is stopped at the end."""
    one = Cluster(root, size)
    for member in one.members.values():
        member.start()
    first = one.members[1].replica.driver
    await asyncio.sleep(0)  # its loop has begun
    first.node.campaign()  # it need not wait for its time
    first.wake()
    leader = await one.leader()
    assert (await leader.replica.propose(c.PutProject(START_MS, "p"))).ok
    try:
        yield one
    finally:
        for member in one.members.values():
            await member.stop()


async def finish(leader: Member, *runs: str) -> Member:
    """Submit these runs and end them. Returns the leader, which is another one after an election."""
    for run_id in runs:
        builder = Driver()
        builder.submit(task(), run_id=run_id)
        command = codec.decode(builder.log[-1])
        assert isinstance(command, c.SubmitRun)
        leader = await propose(leader, command)
        epoch = leader.replica.table.rows.agents["a1"].epoch
        leader = await propose(leader, c.Assign(START_MS, run_id, "bq2bq", 1, "a1", epoch))
        ended = c.InstanceEnded(START_MS, run_id, "bq2bq", 1, "a1", epoch, 1, None, 0, "", START_MS, START_MS, None, {})
        leader = await propose(leader, ended)
    await leader.replica.history_settled()
    return leader


async def propose(leader: Member, command: codec.AnyCommand) -> Member:
    """Propose a command until a leader has applied it. Returns that leader."""
    repeated = False
    while True:
        try:
            applied = await leader.replica.propose_locally(codec.encode(command))
        except Refusal as refusal:
            if refusal.code not in {"no_leader", "not_committed", "outcome_unknown"}:
                raise
            leader, repeated = await leader.cluster.leader(), True
        else:
            assert applied.ok or (repeated and applied.code == "stale"), applied  # stale: the first one was applied
            return leader


async def drop_log(leader: Member) -> None:
    """Leave nothing of its log but a snapshot: who lags now is given that."""
    await leader.replica.driver.snapshot()
    leader.durable.trim(0, 0)
