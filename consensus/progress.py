"""A leader's view of another node's log, and the limits for sending to it (thesis, 10.2.1).

- PROBE: the last matching index is unknown. One append at a time.
- REPLICATE: it is known. Appends go out without waiting for responses, within the limits of the window.
- SNAPSHOT: the entries that the node needs were compacted. Nothing is sent until it has the snapshot.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum


class ProgressState(Enum):
    """The state of replication to a node, see the module's docstring."""

    PROBE = "StateProbe"
    REPLICATE = "StateReplicate"
    SNAPSHOT = "StateSnapshot"


@dataclass(slots=True)
class Inflights:
    """Appends without a response: a bounded window of (last index, bytes), oldest first.

    The window is full when it reaches max_messages or max_bytes. max_bytes = 0 means no limit in bytes.
    """

    max_messages: int
    max_bytes: int = 0
    window: deque[tuple[int, int]] = field(default_factory=deque)
    bytes: int = 0

    def full(self) -> bool:
        """Return whether nothing more may be sent."""
        return len(self.window) >= self.max_messages or (self.max_bytes > 0 and self.bytes >= self.max_bytes)

    def add(self, index: int, size_bytes: int) -> None:
        """Add an append that ends at `index`. Allowed only while the window is not full."""
        assert not self.full()
        assert not self.window or self.window[-1][0] < index
        self.window.append((index, size_bytes))
        self.bytes += size_bytes

    def free_up_to(self, index: int) -> None:
        """Remove the appends up to `index`, which were acknowledged."""
        while self.window and self.window[0][0] <= index:
            self.bytes -= self.window.popleft()[1]

    def reset(self) -> None:
        """Remove everything."""
        self.window.clear()
        self.bytes = 0


@dataclass(slots=True)
class Progress:
    """The progress of one node (paper, figure 2: matchIndex and nextIndex). match < next always holds.

    Attributes:
        recent_active: it has responded since the last quorum check (thesis, 6.2).
        paused: send nothing until it responds to an append or a heartbeat.
        pending_snapshot: the index of the snapshot being sent.
        sent_commit: the highest commit index sent to it.
        due_commit: the commit index that a delayed learner gets without waiting for another turn.
        unanswered_turns: the turns of a delayed learner since its last response.
    """

    match: int
    next: int
    inflights: Inflights
    is_learner: bool = False
    recent_active: bool = False
    state: ProgressState = ProgressState.PROBE
    paused: bool = False
    pending_snapshot: int = 0
    sent_commit: int = 0
    due_commit: int = 0
    unanswered_turns: int = 0

    def become_probe(self) -> None:
        """Search for the last matching index again; after a snapshot, not before its index."""
        pending = self.pending_snapshot if self.state is ProgressState.SNAPSHOT else 0
        self._reset(ProgressState.PROBE)
        self.next = max(self.match, pending) + 1
        self.sent_commit = min(self.sent_commit, self.next - 1)

    def become_replicate(self) -> None:
        """Send without waiting: the logs match up to `match`."""
        self._reset(ProgressState.REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Stop appends while a snapshot of `index` is being sent."""
        self._reset(ProgressState.SNAPSHOT)
        self.pending_snapshot = index
        self.next = index + 1
        self.sent_commit = index

    def _reset(self, state: ProgressState) -> None:
        self.state = state
        self.paused = False
        self.pending_snapshot = 0
        self.inflights.reset()

    def may_send(self) -> bool:
        """Return whether an append may be sent now."""
        return self.state is not ProgressState.SNAPSHOT and not self.paused

    def sent(self, count: int, size_bytes: int) -> None:
        """Record an append with `count` entries. An empty one uses no room in the window."""
        if self.state is ProgressState.REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, size_bytes)
            self.paused = self.inflights.full()
        else:
            assert self.state is ProgressState.PROBE
            self.paused = self.paused or count > 0

    def acknowledged(self, index: int) -> bool:
        """Record that the node's log matches up to `index`. Returns False if that was known."""
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.paused = False
        return True

    def rejected(self, index: int, hint: int) -> bool:
        """Record that the node refused an append after `index` and may match at `hint`. Returns False if outdated."""
        if self.state is ProgressState.REPLICATE:
            if index <= self.match:
                return False
            self.next = self.match + 1
        else:
            if self.next - 1 != index:
                return False
            self.next = max(min(index, hint + 1), self.match + 1)
            self.paused = False
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return True

    def needs_commit(self, commit: int) -> bool:
        """Return whether an empty append would give the node a new commit index that it can use."""
        return commit > self.sent_commit and self.sent_commit < self.next - 1

    def __str__(self) -> str:
        text = f"{self.state.value} match={self.match} next={self.next}"
        text += " learner" if self.is_learner else ""
        text += "" if self.may_send() else " paused"
        text += f" pendingSnap={self.pending_snapshot}" if self.pending_snapshot else ""
        text += "" if self.recent_active else " inactive"
        if count := len(self.inflights.window):
            text += f" inflight={count}" + ("[full]" if self.inflights.full() else "")
        return text
