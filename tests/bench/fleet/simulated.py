"""Three voters and many ephemeral agents in the simulation of `tests/chaos`, with the product's default timing.

Only the leader's CPU is modelled: its event loop pauses for every message and every applied entry. Snapshots are
small. The engine still checks that no attempts overlap (P3), but the costly checks of logs and tables are off.
"""

from __future__ import annotations

import random
import statistics
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from typing import NamedTuple
from unittest.mock import patch

import msgspec

from agent.replication.tick_clock import TICK_S
from agent.runtable.apply import Applied, apply
from agent.runtable.levels import NEWEST
from agent.runtable.rows.agent_rows import Leases
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.model import Origin, TableImage
from agent.runtable.table import Table
from consensus.messages import ConfState, EntryKind, HardState, MessageType, Snapshot, SnapshotMeta
from consensus.storage import MemoryStorage
from tests.chaos import cluster, engine, machine, plan
from tests.chaos.jobs import PROJECT
from tests.chaos.run import _simulated
from tests.runtable.builders import task
from tests.runtable.replaying import template
from tests.simulator.disk import Disk
from transport.frames import Kind

MESSAGE_MS = 0.12
ENTRY_MS = 2.0
NETWORK_MS = 1.0
DISK_MS = 2.0
TASK_S = 1.0
SLOTS = 16
VOTERS = (1, 2, 3)
COSTS = (
    f"the leader spends {MESSAGE_MS} ms per message and {ENTRY_MS:g} ms per entry; "
    f"a network hop takes about {NETWORK_MS:g} ms, and an fsync about {DISK_MS:g} ms"
)


class Load(NamedTuple):
    start_ms: float  # the median time from request to start
    entries_per_run: float
    rates: dict[str, float]


class _NoObserver:
    def __getattr__(self, _name):
        return lambda *_arguments: None


class _Machine(machine.TableMachine):
    def __init__(self, fleet):
        super().__init__(fleet.checks)
        self._fleet = fleet

    def apply(self, entry):
        self.index = entry.index
        if entry.index > self._fleet.index:
            self._fleet.note_entry(entry.index, self.table)
        if entry.kind is EntryKind.NORMAL and entry.data:
            return apply(self.table, entry.index, entry.data)
        self.table.rows.index = entry.index
        return Applied(entry.index)


class _Host(cluster.Host):
    def start(self):
        super().start()
        self.period = round(1000 * TICK_S) * (10 if self.ephemeral_epoch else 1)  # a learner's ticks only cost time

    def make_machine(self):
        return _Machine(self.cluster)

    def engine_ms(self):
        return DISK_MS

    thread_ms = engine_ms

    def _send(self, messages):
        """Drop an empty append that another append follows, as the real `Outbox` does."""
        last = {message.to: message for message in messages if message.type is MessageType.APPEND}
        for message in messages:
            if message.type is not MessageType.APPEND or message.entries or last[message.to] is message:
                self.cluster.transmit(self, message)


class Fleet(cluster.ChaosCluster):
    """A cluster without faults that counts the leader's work."""

    def __init__(self, size):
        self.index = 1
        self._size = size
        self._used = Counter()
        self._debt_ms = 0.0
        self._will_pause = False
        chaos = plan.make(1, 1)
        core = replace(chaos.core, nodes=len(VOTERS), faults=frozenset(), events=())
        chaos = replace(chaos, core=core, terms=plan.LONG_TERMS, drift=0.001, skew_ms=0, strikes=())
        super().__init__(replace(chaos, gossip=True, clocks=True, scaling=True))
        self.network._delay, self._sync_time = NETWORK_MS, DISK_MS

    def _found(self):
        self.observer = _NoObserver()
        learners = tuple(range(len(VOTERS) + 1, self._size + 1))
        rows = [msgspec.structs.replace(cluster.row_of(node), ephemeral=node in learners) for node in VOTERS + learners]
        image = TableImage(
            index=1,
            cluster=cluster.CLUSTER,
            agents={row.id: row for row in rows},
            level=NEWEST,
            projects={PROJECT: Project()},
            leases=Leases(self.chaos.terms),
        )
        self.images[b"1"] = machine.TableImage(1, 0, Table(image).dump())
        snapshot = Snapshot(SnapshotMeta(1, 1, ConfState(VOTERS, learners)), b"1")
        for row in rows:
            host = self._add(row.node, MemoryStorage(snapshot, HardState(1, 0, 1)))
            host.ephemeral_epoch = int(row.ephemeral)
            self.agenda.after(self.rng.randrange(2500) if row.ephemeral else 0, self.start, host)  # spreads the leases

    def _add(self, node, storage):
        self.members[node] = _Host(self, node, Disk(storage), random.Random(self.rng.getrandbits(32)))
        return self.members[node]

    # -- the leader's costs ------------------------------------------------------------------------------------------

    def transmit(self, member, message):
        self._note_message(member.id, message.to)
        super().transmit(member, message)

    def arrive(self, to, frame):
        self._used["gossip"] += frame.kind is Kind.GOSSIP
        self._note_message(frame.sender, to)
        super().arrive(to, frame)

    def _note_message(self, *ends):
        for host in map(self.members.get, ends):
            if host.node is not None and host.node.leader == host.id:
                self._used["messages"] += 1
                self._charge(host, MESSAGE_MS)

    def note_entry(self, index, table):
        self.index, self.checks.newest = index, table
        self._charge(self.leader(), ENTRY_MS)

    def _charge(self, leader, cost_ms):
        self._used["busy_ms"] += cost_ms
        self._debt_ms += cost_ms
        if self._debt_ms >= 1 and not self._will_pause:
            self._will_pause = True
            self.agenda.after(0, self._pay, leader)

    def _pay(self, leader):
        if leader.paused:
            self.agenda.after(1, self._pay, leader)
            return
        for _ in range(4):  # a real event loop also serves what arrived while it was busy
            leader.loop._run_ready()
        pause_ms, self._debt_ms = divmod(self._debt_ms, 1)
        self._will_pause = False
        self.pause(leader, pause_ms)

    # -- measurements ------------------------------------------------------------------------------------------------

    def rates(self, seconds):
        """Let time pass. Return the leader's `messages` and `busy_ms`, and everyone's `gossip`, per second."""
        before = self._used.copy()
        self.run(self.agenda.now + 1000 * seconds)
        return {name: (count - before[name]) / seconds for name, count in self._used.items()}

    def load(self, runs_per_s, seconds):
        """Submit runs to the leader at random times, which are the same for every size, and wait until they end."""
        arrivals = random.Random(1)
        first_index, begin = self.index, self.world.begin
        requested = {
            f"{number:016x}": self.agenda.now + arrivals.randrange(1000 * seconds)
            for number in range(runs_per_s * seconds)
        }
        waits_ms = []

        def note_start(site, work):
            waits_ms.append(self.agenda.now - requested[work.intent.run_id])
            begin(site, work)

        for run_id, at in requested.items():
            self.agenda.at(at, self._submit, run_id)
        with patch.object(self.world, "begin", note_start):
            rates = self.rates(seconds)
            self._until(lambda: len(waits_ms) == len(requested) and not self.checks.newest.rows.runs)
        return Load(statistics.median(waits_ms), (self.index - first_index) / len(requested), rates)

    def _submit(self, run_id):
        leader = self.leader()
        instance = msgspec.structs.replace(task(), executor="sim")
        run = template(instance, project=PROJECT, job="j", origin=Origin.MANUAL, timeout_ms=10**7)
        run = msgspec.structs.replace(run, time_ms=leader.wall_ms(), run_id=run_id)
        leader.loop.create_task(leader.agent.replica.propose(run))

    def join(self, count):
        """Start agents at once. Return the seconds until all have the table, the snapshots made and the elections."""
        began_ms, term, snapshots = self.agenda.now, self.leader().node.term, self.counts["snapshots made"]
        self.autoscaler.grow_to(self._size - len(VOTERS) + count)
        self._until(lambda: all(host.name in host.rows.table.rows.agents for host in self.hosts()))
        seconds = (self.agenda.now - began_ms) / 1000
        return seconds, self.counts["snapshots made"] - snapshots, self.leader().node.term - term

    def _until(self, condition):
        deadline = self.agenda.now + 60_000
        while not condition():
            assert self.agenda.now < deadline, "the cluster did not finish within a simulated minute"
            self.run(self.agenda.now + 50)


@contextmanager
def running(size):
    """Yield a fleet in which every agent has a lease."""
    with patch.object(cluster, "SLOTS", SLOTS), patch.object(engine, "_duration_s", lambda _chance: TASK_S):
        fleet = Fleet(size)
        try:
            with _simulated(fleet):
                fleet.run(4000)
                yield fleet
        finally:
            for host in fleet.running():
                host.loop.kill()
            fleet.history.close()
