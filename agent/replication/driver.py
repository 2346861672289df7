"""The driver of `consensus.node`: the loop that owns its clock and connects it with disk and network.

One turn takes everything that has arrived: messages first, then time, then proposals and reads. Then it takes one
Ready. What a leader may send before its fsync is sent at once, and the log's thread makes the rest durable with one
fsync. More input for the next turn arrives meanwhile. That is the whole group commit: there is no timer and no task per
message.

A proposal is answered when its entry has been applied on this member. `consensus.ready` lists the driver's duties to
the node. No Ready waits for the bytes of a snapshot. This member's own snapshots are written from an image of the
state. The core learns of a leader's snapshot only after it was read into a state that is ready to replace the current
one.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from functools import partial
from typing import Any, Final

from agent.config import election_time
from agent.errors import AgentStopped, Refusal
from agent.replication.contacts import Contacts
from agent.replication.io_thread import LogThread
from agent.replication.log_maintenance import LogMaintenance
from agent.replication.network import Network
from agent.replication.outbox import Outbox
from agent.replication.pending import CommitTimer, Proposals, Reads, fail
from agent.replication.snapshot_transfer import Snapshots
from agent.replication.state_machine import Machine
from agent.replication.tick_clock import TICK_S, TickClock
from consensus import configuration
from consensus.configuration import ConfChange
from consensus.disk.durable_log import DurableLog
from consensus.errors import ConfigError, LogFull, ProposalDropped, UnknownPeer
from consensus.messages import NONE, ConfState, Entry, EntryKind, Message, MessageType, Snapshot, SnapshotMeta
from consensus.node import Config, Node, Status
from consensus.ready import Ready, Role
from consensus.turns import Pacing

log = logging.getLogger(__name__)

ELECTION_TICKS: Final = round(election_time.DEFAULT_S / TICK_S)
HEARTBEAT_TICKS: Final = 2  # with any election time, so that members with different ones can work together
PACING: Final = Pacing()
ALONE_TICKS: Final = 10  # between the turns of an idle leader without other members, or of an idle delayed learner
SLICE_S: Final = 0.005  # after this time, applying yields to the event loop
RECORD_BYTES: Final = 64  # around an entry's data, on disk
RESERVE_BYTES: Final = 64 * 1024  # log space kept for other entries, such as a new term's first one


class Driver:
    """One member of the cluster. Call `start` first and `close` last. Everything runs on one event loop."""

    def __init__(
        self,
        durable: DurableLog,
        machine: Machine,
        network: Network,
        *,
        jitter: Callable[[int], int],
        snapshot_bytes: int,
        snapshot_entries: int = sys.maxsize,
        on_failed: Callable[[BaseException], None],
        election_s: float = election_time.DEFAULT_S,
    ) -> None:
        """Create a driver.

        Args:
            durable: the open log.
            jitter: see `consensus` Config.
            snapshot_bytes, snapshot_entries: size of the log between two snapshots.
            on_failed: called when the log has failed or an impossible message arrived; this member must stop (P9).
            election_s: an election begins after one to two such times without a leader.
        """
        self.machine = machine
        self.on_role: Callable[[Role], None] = lambda _role: None
        # Seconds: duration of each save, called in the log's thread; of a batch from append to commit.
        self.on_sync: Callable[[float], None] = lambda _took_s: None
        self.on_commit: Callable[[float], None] = lambda _took_s: None
        self._durable = durable
        self._network = network
        self._on_failed = on_failed
        self._loop = asyncio.get_running_loop()
        self._clock = self._loop.time
        self._election_ticks = round(election_s / TICK_S)
        self.conf_state: ConfState = durable.storage.initial_state()[1]
        self.applied = durable.snapshot_meta().index
        self.applied_term = durable.snapshot_meta().term
        self.node = Node(
            Config(
                id=durable.identity.node,
                storage=durable.storage,
                jitter=jitter,
                election_ticks=self._election_ticks,
                heartbeat_ticks=HEARTBEAT_TICKS,
                applied=self.applied,
                forward_proposals=False,
                pacing=PACING,
            )
        )
        self._context = copy_context()  # a turn has no request of its own, though the caller of `wake` may have one
        self._thread = LogThread(self._loop)
        self._slow = LogThread(self._loop, "snapshots")
        self.upkeep = LogMaintenance(
            durable,
            machine,
            self._thread,
            self._slow,
            applied=lambda: SnapshotMeta(self.applied, self.applied_term, self.conf_state),
            snapshot_bytes=snapshot_bytes,
            snapshot_entries=snapshot_entries,
            wake=self.wake,
            failed=self.fail,
        )
        self.snapshots = Snapshots(
            durable,
            self._slow,
            network,
            machine.loader,
            report=self._report_snapshot,
            arrived=self._snapshot_arrived,
            failed=self.fail,
        )
        self._outbox = Outbox(self._loop, network, self.snapshots, self.node.report_unreachable)
        network.on_message = self.wake
        network.on_chunk = self.snapshots.chunk
        network.on_chunk_answer = self.snapshots.answered
        self._scheduled = False
        self._ready: Ready | None = None
        self._saving = False
        self._to_apply: deque[Entry] = deque()
        self._proposals = Proposals(round(election_time.delay_s(election_s) / TICK_S))
        self._reads = Reads()
        self._appended = CommitTimer()
        self.ticks = TickClock(self._clock, self.wake)
        self._loaded: tuple[SnapshotMeta, Any] | None = None  # a leader's snapshot that the core has accepted
        self._installing: asyncio.Task[None] | None = None
        self.leader_contact_s: float | None = None  # time of the last message from the current leader
        self.contacts = Contacts(election_s, lambda: self.node.config.members, self.delay_s)
        self.failure: AgentStopped | None = None
        self._closed = False

    # -- start and stop ----------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the clock. A single voter starts its election at once."""
        self.ticks.start()
        config = self.node.config
        if config.singleton and self.node.id in config.voters:
            self.node.campaign()
        self.wake()

    async def close(self) -> None:
        """Stop. Waiting callers get AgentStopped. A running save is completed."""
        self._closed = True
        self.ticks.stop()
        self._fail_all(self.failure or AgentStopped("the agent is stopping"))
        await self.upkeep.close()
        if self._installing is not None:
            self._installing.cancel()
            await asyncio.wait({self._installing})
        self._outbox.close()
        self.snapshots.stop_sending()
        await asyncio.to_thread(self._slow.close)
        await asyncio.to_thread(self._thread.close)

    def wake(self) -> None:
        """Schedule a turn, because there is new input."""
        if not self._scheduled and not self._closed:
            self._scheduled = True
            self._loop.call_soon(self._turn, context=self._context)

    def status(self) -> Status:
        """Return the node's status."""
        return self.node.status()

    def delay_s(self, node: int) -> float:
        """Return how much longer than a voter this member waits between two messages from the leader."""
        return self.node.delay_ticks(node) * TICK_S

    # -- proposals and reads -----------------------------------------------------------------------------------------

    def submit(self, data: bytes, *, term: int | None = None) -> asyncio.Future[Any]:
        """Commit and apply `data`. The result of the returned future is what the machine returned for it.

        term: propose only while this member leads that term.

        The future's error is a Refusal, or AgentStopped if this member has failed. The Refusal is "no_leader",
        "overloaded" or "disk_full" if nothing happened; "not_committed" if another leader's entry has replaced it; or
        "outcome_unknown". If no leader is known, the proposal waits for one for a while.
        """
        future: asyncio.Future[Any] = self._loop.create_future()
        if self.failure is not None or self._closed:
            future.set_exception(self.failure or AgentStopped("the agent is stopping"))
        else:
            self._proposals.add(data, future, self.ticks.count, term)
            self.wake()
        return future

    async def propose(self, data: bytes) -> Any:
        """Submit `data` and wait for the result. Raises what the future of `submit` raises."""
        return await self.submit(data)

    async def read_index(self) -> int:
        """Return an index from which on the state includes every write acknowledged before this call (thesis, 6.4).

        Returns when this member has applied that index. The caller sets the time limit: the read is repeated until a
        leader answers.
        """
        if self.failure is not None:
            raise self.failure
        future: asyncio.Future[int] = self._loop.create_future()
        self._reads.add(future)
        self.wake()
        return await future

    def change_members(self, change: ConfChange) -> None:
        """Propose a change of the members.

        Raises Refusal if this member cannot. `conf_state` shows whether it was applied.
        """
        try:
            self.node.propose_conf_change(change)
        except ProposalDropped as error:
            raise _not_taken(error) from error
        self.wake()

    def transfer(self, to: int) -> None:
        """Transfer the lead to the node `to`."""
        self.node.transfer_leadership(to)
        self.wake()

    @property
    def leads(self) -> bool:
        """Whether this member leads and has applied everything committed before its term (thesis, 6.4)."""
        return self.node.role is Role.LEADER and self.applied_term == self.node.term

    @property
    def waiting(self) -> int:
        """Number of unanswered proposals."""
        return len(self._proposals)

    @property
    def disk_full(self) -> bool:
        """Whether proposals are refused until the disk has space."""
        return self.upkeep.disk_full

    @property
    def snapshots_made(self) -> int:
        """Number of this member's own snapshots since it started."""
        return self.upkeep.snapshots_made

    # -- a turn ------------------------------------------------------------------------------------------------------

    def _turn(self) -> None:
        self._scheduled = False
        if self.failure is not None or self._closed:
            return
        with self._failing():
            skipped = self.ticks.take_skipped()  # they have passed before the messages arrived
            self._tick(skipped)
            self._take_messages()
            self._tick(self.ticks.take(skipped))
            self._take_proposals()
            self._take_reads()
            self._work()
            self.ticks.wake_in(self._ticks_to_sleep())

    def _ticks_to_sleep(self) -> int:
        """Return the number of ticks until the next turn, unless there is input before."""
        if self._ready is not None or self._proposals or self._reads or self.snapshots.busy or self.upkeep.unmarked:
            return 1
        if self.node.id in self.node.delayed_learners:
            return ALONE_TICKS  # it never starts an election
        until_heartbeat = self.node.ticks_until_heartbeat
        if self.node.role is not Role.LEADER:
            return max(1, until_heartbeat + 1)  # the heartbeat comes first, or each tick counts towards an election
        return until_heartbeat if len(self.node.config.members) > 1 else ALONE_TICKS

    def _take_messages(self) -> None:
        for message in self._network.received():
            self.contacts.note(message.sender)
            try:
                if message.type is MessageType.SNAPSHOT:
                    self.snapshots.offered(message)
                else:
                    self.node.step(message)
                if message.sender == self.node.leader:
                    self.leader_contact_s = self._clock()
            except (UnknownPeer, ProposalDropped, ValueError) as error:
                log.debug("a message was ignored", extra={"sender": message.sender, "error": str(error)})

    def _tick(self, due: int) -> None:
        # A cluster that starts has no leader to be patient with. If one exists, the pre-vote does not disturb it.
        starts = self.node.leader == NONE and self.leader_contact_s is None and self.ticks.count < self._election_ticks
        ticks_each = self._election_ticks // ELECTION_TICKS if starts else 1
        for _ in range(due * ticks_each):
            self.node.tick()
        if due:
            self._proposals.expire(self.ticks.count)
            self._reads.expire(self.ticks.count)
            self.snapshots.tick()
            if not self._saving:
                self.upkeep.mark()

    def _take_proposals(self) -> None:
        if not self._proposals.queued:
            return
        if self.upkeep.disk_full:
            full = Refusal("disk_full", "the agent's disk is full; free some space", 507, retry_after_s=30)
            self._proposals.refuse_queued(full)
        elif self.node.role is Role.LEADER:
            self._propose()
        elif self.node.leader != NONE:
            other = Refusal("no_leader", "another agent is the leader; send the request there", 503, retry_after_s=1)
            self._proposals.refuse_queued(other)

    def _propose(self) -> None:
        batch = self._proposals.take(self.node.term)
        if not batch:
            return
        if self._durable.room_bytes < sum(len(proposal.data) + RECORD_BYTES for proposal in batch) + RESERVE_BYTES:
            self._proposals.put_back(batch)  # an entry that cannot be stored could not be taken back either
            self.upkeep.prepare()
            return
        first = self.node.last_index + 1
        try:
            self.node.propose(*(proposal.data for proposal in batch))
        except ProposalDropped as error:
            for proposal in batch:
                fail(proposal.future, _not_taken(error))
            return
        self._proposals.place(batch, first, self.node.term, self.ticks.count)
        self._appended.add(self.node.last_index, self._clock())
        if self._proposals.queued:
            self.wake()

    def _take_reads(self) -> None:
        context = self._reads.begin_round(self.ticks.count, self.node.term, self.node.leader)
        if context is not None:
            self.node.read_index(context)

    # -- a Ready -----------------------------------------------------------------------------------------------------

    def _work(self) -> None:
        """Process the current Ready and the following ones, until the disk or other work must be waited for."""
        while not self._saving:
            if self._ready is None:
                if not self.node.has_ready():
                    return
                self._begin(self.node.ready())
                continue
            if not self._apply():
                return
            self._ready = None
            self.node.advance()
            self.upkeep.maybe_snapshot()

    def _begin(self, ready: Ready) -> None:
        self._ready = ready
        if ready.soft_state is not None:
            if not ready.leads:
                self.snapshots.stop_sending()
                self._appended.clear()
            self.on_role(ready.soft_state.role)
            self.wake()  # reads wait for a leader
        if ready.snapshot_needed:
            self.upkeep.snapshot_needed = True
        for state in ready.read_states:
            self._reads.confirmed(state.context, state.index)
        if ready.leads:
            self._outbox.send(ready.messages)
        for took_s in self._appended.committed(self.node.committed, self._clock()):
            self.on_commit(took_s)
        self._saving = ready.must_sync or ready.snapshot is not None or ready.changes_members
        if ready.snapshot is not None:
            install = self._install(ready, ready.snapshot.meta.index, self.node.committed)
            self._installing = self._loop.create_task(install, name="install")
        elif self._saving:
            self._save(ready, self.node.committed)
        else:
            self._saved(ready)

    async def _install(self, ready: Ready, index: int, commit: int) -> None:
        """Install a leader's snapshot, which replaces the log. First the machine records what it will miss."""
        with self._failing():
            await self.machine.before_snapshot(index)
            self._save(ready, commit)

    def _save(self, ready: Ready, commit: int) -> None:
        """Save a Ready.

        commit: the core's when the Ready was taken; a later one may cover entries that this Ready lacks.
        """
        self._thread.submit(partial(self._save_in_thread, ready, commit), partial(self._on_saved, ready, commit))

    def _save_in_thread(self, ready: Ready, commit: int) -> None:
        begin = time.perf_counter()
        if ready.snapshot is not None:
            self._durable.install_snapshot(ready.snapshot.meta, ready.hard_state)
        self._durable.save(
            ready.hard_state,
            ready.entries,
            commit,
            must_sync=ready.must_sync or ready.changes_members,
            with_commit=ready.changes_members,
        )
        self.on_sync(time.perf_counter() - begin)

    def _on_saved(self, ready: Ready, commit: int, _result: None, error: BaseException | None) -> None:
        if self._closed:
            return
        if isinstance(error, LogFull):
            self.upkeep.full(partial(self._save, ready, commit))
            return
        if error is not None:
            self.fail(error)
            return
        self._saving = False
        self.upkeep.saved()
        with self._failing():
            self._saved(ready)
        self._turn()

    def _saved(self, ready: Ready) -> None:
        """Continue with a durable Ready: send the messages that waited for that, and queue the committed entries."""
        if ready.snapshot is not None:
            self._restore(ready.snapshot)
        if ready.hard_state is not None:
            self._durable.storage.hard_state = ready.hard_state
        if ready.entries:
            self._durable.storage.append(ready.entries)
            self.upkeep.grew(sum(len(entry.data) for entry in ready.entries))
        if not ready.leads:
            self._outbox.send(ready.messages)
        self._outbox.send(ready.messages_after_sync)
        self._to_apply.extend(ready.committed_entries)

    # -- applying ----------------------------------------------------------------------------------------------------

    def _apply(self) -> bool:
        """Apply committed entries for one slice of time. Returns False if there are more."""
        queue = self._to_apply
        if queue and not self.machine.ready():
            return False
        end = self._clock() + SLICE_S
        while queue:
            entry = queue.popleft()
            if entry.kind == EntryKind.CONF_CHANGE:
                self._apply_change(entry)
            result = self.machine.apply(entry)
            self.applied = entry.index
            self.applied_term = entry.term
            self._proposals.applied(entry, result)
            if queue and self._clock() > end:
                self._outbox.send(self.node.take_heartbeats())  # otherwise a long batch would cause an election
                self.wake()
                break
        self._reads.applied(self.applied)
        self.machine.applied()
        return not queue

    def _apply_change(self, entry: Entry) -> None:
        try:
            self.conf_state = self.node.apply_conf_change(configuration.decode(entry.data))
        except ConfigError as error:  # the same on every member, so nothing changes
            log.warning(
                "a change of members was ignored, because it does not fit the configuration",
                extra={"index": entry.index, "error": str(error)},
            )
        else:
            log.debug("members", extra={"index": entry.index, "config": str(self.node.config)})  # at each start

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def _report_snapshot(self, node: int, ok: bool) -> None:  # noqa: FBT001  a callback's
        self.node.report_snapshot(node, ok=ok)
        self.wake()

    def _snapshot_arrived(self, message: Message, state: Any) -> None:
        """Pass a leader's snapshot, which is on disk and decoded, to the core, which can install it at once."""
        assert message.snapshot is not None
        meta = message.snapshot.meta
        with self._failing():
            self.node.step(message)
        if self.node.snapshot_index == meta.index:
            self._loaded = (meta, state)
        else:
            self.snapshots.drop(state)
        self.wake()

    def _restore(self, snapshot: Snapshot) -> None:
        assert self._loaded is not None
        (meta, state), self._loaded = self._loaded, None
        assert meta == snapshot.meta
        self._durable.storage.install_snapshot(snapshot)
        self.snapshots.free(self.machine.restore(meta, state))
        self.applied = meta.index
        self.applied_term = meta.term
        self.conf_state = meta.conf_state
        self.upkeep.replaced()
        self._proposals.skipped(self.applied)

    async def snapshot(self) -> None:
        """Make a snapshot now. Raises what `LogMaintenance.snapshot` raises."""
        await self.upkeep.snapshot()

    # -- failures ----------------------------------------------------------------------------------------------------

    @contextmanager
    def _failing(self) -> Iterator[None]:
        """Stop this member after any unexpected error: it must not continue with a half-finished step (P9)."""
        try:
            yield
        except Exception as error:
            log.exception("this agent cannot continue")
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """Stop this member, because its log or a committed entry has failed.

        From now on it promises and does nothing (P9).
        """
        if self.failure is None:
            text = f"this agent can no longer write its Raft log: {error}"
            self.failure = error if isinstance(error, AgentStopped) else AgentStopped(text)
            self._fail_all(self.failure)
            self._on_failed(error)

    def _fail_all(self, error: Exception) -> None:
        self._proposals.fail_all(error)
        self._reads.fail_all(error)


def _not_taken(error: ProposalDropped) -> Refusal:
    return Refusal("no_leader", str(error), 503, retry_after_s=1)
