"""The interface of `consensus`: a Raft node without I/O. Messages, ticks and proposals go in, `Ready` comes out.

The driver owns the clock, the disk and the network, and calls all methods from one thread. `ready` defines the driver's
duties and their order.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from consensus import configuration, leader
from consensus.configuration import ConfChange, Configuration
from consensus.errors import UnknownPeer
from consensus.messages import (
    NONE,
    RESPONSES,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    Message,
    MessageType,
)
from consensus.progress import Progress
from consensus.raft import NO_TERM, Pending, Raft
from consensus.ready import Ready, Role, SoftState
from consensus.storage import Storage, entry_bytes
from consensus.turns import Pacing

_HEARTBEATS: Final = frozenset({MessageType.HEARTBEAT, MessageType.HEARTBEAT_RESPONSE})


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The settings of a node. Sizes in bytes, times in ticks.

    Attributes:
        id: 1 and up, never used again after the node is removed or its disk is lost.
        storage: the stable part of its log.
        jitter: jitter(n) returns a number from 0 to n - 1, evenly distributed. An election is due after election_ticks
            plus that.
        applied: the index up to which the state machine has already applied the log.
        max_message_bytes: entries in one append.
        max_inflight_messages: appends to one node without a response.
        max_inflight_bytes: the same in bytes; 0 = no limit.
        max_uncommitted_bytes: proposals that are not applied; beyond that they are dropped.
        max_committed_bytes: committed entries that were delivered and not yet reported by `advance`.
        pre_vote: see thesis 9.6. Of little use without check_quorum.
        check_quorum: see thesis 6.2. Of little use without pre_vote.
        forward_proposals: a follower forwards proposals to its leader.
        step_down_on_removal: a removed leader steps down when it applies its removal.
        pacing: learners take turns and get no read rounds. None = they are served like voters, as in etcd.
    """

    id: int
    storage: Storage
    jitter: Callable[[int], int]
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    applied: int = 0
    max_message_bytes: int = 256 * 1024
    max_inflight_messages: int = 256
    max_inflight_bytes: int = 8 * 1024 * 1024
    max_uncommitted_bytes: int = 64 * 1024 * 1024
    max_committed_bytes: int = 4 * 1024 * 1024
    pre_vote: bool = True
    check_quorum: bool = True
    forward_proposals: bool = True
    step_down_on_removal: bool = True
    pacing: Pacing | None = None

    def __post_init__(self) -> None:
        if self.id <= NONE:
            raise ValueError(f"id must be at least 1, not {self.id}")
        if not 0 < self.heartbeat_ticks < self.election_ticks:
            raise ValueError(f"heartbeat_ticks must be between 1 and election_ticks - 1, not {self.heartbeat_ticks}")
        if self.pacing is not None and not self.step_down_on_removal:
            raise ValueError("pacing needs step_down_on_removal, or a demoted leader would delay itself")
        if self.max_inflight_messages < 1:
            raise ValueError("max_inflight_messages must be at least 1")
        if 0 < self.max_inflight_bytes < self.max_message_bytes:
            raise ValueError("max_inflight_bytes must be at least max_message_bytes")


@dataclass(frozen=True, slots=True)
class Status:
    """The state of a node. progress: of every member, if the node is leader; else empty."""

    id: int
    term: int
    vote: int
    commit: int
    applied: int
    leader: int
    role: Role
    transferee: int
    config: Configuration
    progress: dict[int, Progress] = field(default_factory=dict)


class Node:
    """One member of a Raft cluster."""

    def __init__(self, config: Config) -> None:
        """Start with the content of `config.storage`. Raises ConfigError, Inconsistent if the storage is damaged."""
        self.raft = Raft(config)
        self._soft_state: SoftState = self.raft.soft_state
        self._hard_state: HardState = self.raft.hard_state
        self._pending: Pending | None = None

    # -- state ---------------------------------------------------------------------------------------------------------

    @property
    def id(self) -> int:
        """The id of this node."""
        return self.raft.id

    @property
    def term(self) -> int:
        """The latest term that it knows."""
        return self.raft.term

    @property
    def vote(self) -> int:
        """The node it has voted for in this term; NONE = no vote yet."""
        return self.raft.vote

    @property
    def role(self) -> Role:
        """Its role."""
        return self.raft.role

    @property
    def leader(self) -> int:
        """The leader of this term; NONE = unknown."""
        return self.raft.leader

    @property
    def committed(self) -> int:
        """The highest index that it knows to be committed."""
        return self.raft.log.committed

    @property
    def applied(self) -> int:
        """The highest index that `advance` has reported as applied."""
        return self.raft.log.applied

    @property
    def last_index(self) -> int:
        """The index of the last entry in its log."""
        return self.raft.log.last_index

    @property
    def snapshot_index(self) -> int:
        """The index of a leader's snapshot that was accepted and not yet reported as stored; 0 = none."""
        snapshot = self.raft.log.snapshot
        return snapshot.meta.index if snapshot is not None else 0

    @property
    def is_learner(self) -> bool:
        """True if it gets the log and has no vote."""
        return self.raft.is_learner

    @property
    def config(self) -> Configuration:
        """The members according to the applied entries."""
        return self.raft.config

    @property
    def ticks_until_heartbeat(self) -> int:
        """The ticks until it sends the next heartbeats as leader, or else expects one. Negative: that is overdue."""
        raft = self.raft
        elapsed = raft.heartbeat_elapsed if raft.role is Role.LEADER else raft.election_elapsed
        return raft.options.heartbeat_ticks - elapsed

    @property
    def delayed_learners(self) -> frozenset[int]:
        """The learners that the leader serves in turns."""
        return self.raft.turns.delayed

    def delay_ticks(self, node: int) -> int:
        """Return how much longer than a voter this member waits between two messages from the leader."""
        turns = self.raft.turns
        return (turns.heartbeats - 1) * self.raft.options.heartbeat_ticks if node in turns.delayed else 0

    def status(self) -> Status:
        """Return the whole state, for display."""
        raft = self.raft
        progress = dict(raft.progress) if raft.role is Role.LEADER else {}
        return Status(
            raft.id,
            raft.term,
            raft.vote,
            raft.log.committed,
            raft.log.applied,
            raft.leader,
            raft.role,
            raft.transferee,
            raft.config,
            progress,
        )

    # -- input ---------------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Handle one tick, whose length only the driver knows."""
        self.raft.tick()

    def step(self, message: Message) -> None:
        """Handle a message of another node, which the driver has authenticated as `message.sender`.

        Raises UnknownPeer for a response of a node that is not a member, ProposalDropped, Inconsistent (then stop the
        node), and ValueError for a message without its required term.
        """
        if (message.term == 0) != (message.type in NO_TERM):
            raise ValueError(f"a {message.type.name} cannot have term {message.term}")
        if message.type in RESPONSES and message.sender not in self.raft.progress:
            raise UnknownPeer(f"node {message.sender} is not a member of this cluster")
        self.raft.step(message)

    def propose(self, *data: bytes) -> None:
        """Propose consecutive entries with these data. Several at once cost little more than one.

        Returns nothing: the proposal has succeeded when its entry appears in a Ready. That may never happen, because a
        leader can lose its term. Raises ProposalDropped if nothing was appended.
        """
        if not data:
            raise ValueError("nothing to propose")
        entries = tuple(Entry(0, 0, EntryKind.NORMAL, payload) for payload in data)
        self.raft.step(Message(MessageType.PROPOSE, sender=self.id, entries=entries))

    def propose_conf_change(self, change: ConfChange) -> None:
        """Propose a change of the members. If it is not allowed now, an empty NORMAL entry appears in its place.

        Raises ProposalDropped.
        """
        entry = Entry(0, 0, EntryKind.CONF_CHANGE, configuration.encode(change))
        self.raft.step(Message(MessageType.PROPOSE, sender=self.id, entries=(entry,)))

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed change of the members, between the entries before and after it. Returns the state to store.

        Raises ConfigError if it does not fit. The change then has no effect on any node.
        """
        return self.raft.apply_conf_change(change)

    def campaign(self) -> None:
        """Begin an election now, if this node may."""
        self.raft.campaign()

    def read_index(self, context: bytes) -> None:
        """Request the index from which a read that begins now may be answered. It comes as a ReadState with `context`.

        If there is no leader or a message is lost, it never comes. Repeat the request after a while.
        """
        self.raft.step(Message(MessageType.READ_INDEX, context=context))

    def transfer_leadership(self, to: int) -> None:
        """Ask the leader to transfer its leadership to `to`. The transfer ends after one election time-out."""
        self.raft.step(Message(MessageType.TRANSFER_LEADER, sender=to))

    def update_learner(self, node: int) -> None:
        """Send a delayed learner all committed entries before its turn. Does nothing for other members."""
        if self.role is Role.LEADER:
            leader.update_learner(self.raft, node)

    def report_unreachable(self, node: int) -> None:
        """Report that a message to the node was not sent."""
        if self.role is Role.LEADER:
            leader.report_unreachable(self.raft, node)

    def report_snapshot(self, node: int, *, ok: bool) -> None:
        """Report the end of the snapshot's transfer to the node.

        Every SNAPSHOT message needs this report. Without it the leader sends the node no more entries.
        """
        if self.role is Role.LEADER:
            leader.report_snapshot(self.raft, node, ok=ok)

    # -- output --------------------------------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        """Return whether `ready` has anything to do."""
        raft = self.raft
        return bool(
            raft.messages
            or raft.messages_after_sync
            or raft.read_states
            or raft.snapshot_needed
            or raft.log.has_next_unstable
            or raft.log.has_next_committed
            or raft.log.next_snapshot() is not None
            or raft.hard_state != self._hard_state
            or raft.soft_state != self._soft_state
        )

    def ready(self) -> Ready:
        """Return everything to be done now. Call `advance` before the next one."""
        assert self._pending is None, "the last Ready was not advanced"
        raft = self.raft
        hard = raft.hard_state
        soft = raft.soft_state
        before = self._hard_state
        entries = raft.log.next_unstable()
        ready = Ready(
            leads=raft.role is Role.LEADER,
            must_sync=bool(entries) or (hard.term, hard.vote) != (before.term, before.vote),
            soft_state=None if soft == self._soft_state else soft,
            hard_state=None if hard == before else hard,
            read_states=tuple(raft.read_states),
            entries=entries,
            snapshot=raft.log.next_snapshot(),
            committed_entries=raft.log.next_committed(),
            messages=tuple(raft.messages),
            messages_after_sync=tuple(message for message in raft.messages_after_sync if message.to != raft.id),
            snapshot_needed=raft.snapshot_needed,
        )
        self._accept(ready)
        self._hard_state = hard
        self._soft_state = soft
        return ready

    def _accept(self, ready: Ready) -> None:
        raft = self.raft
        applied = ready.committed_entries
        stable = (raft.log.last_index, raft.log.last_term) if raft.log.has_unstable else None
        self._pending = Pending(
            term=raft.term,
            to_self=tuple(message for message in raft.messages_after_sync if message.to == raft.id),
            stable=stable,
            snapshot=ready.snapshot.meta if ready.snapshot is not None else None,
            applied_index=applied[-1].index if applied else 0,
            applied_bytes=sum(map(entry_bytes, applied)),
            applied_payload=sum(len(entry.data) for entry in applied),
        )
        raft.messages = []
        raft.messages_after_sync = []
        raft.read_states = []
        raft.snapshot_needed = False
        raft.log.accept(applied)

    def take_heartbeats(self) -> list[Message]:
        """Return the heartbeats and heartbeat responses that need not wait for the next Ready.

        Call this only after the current Ready is durable. These messages promise nothing but their term, so those of
        the stored term are safe to send.
        """
        early: list[Message] = []
        later: list[Message] = []
        for message in self.raft.messages:
            is_early = message.type in _HEARTBEATS and message.term == self._hard_state.term
            (early if is_early else later).append(message)
        self.raft.messages = later
        return early

    def advance(self) -> None:
        """Report that the last Ready is stored and applied."""
        pending, self._pending = self._pending, None
        assert pending is not None, "there is no Ready to advance"
        self.raft.done(pending)
