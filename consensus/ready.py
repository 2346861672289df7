"""`Ready`, the only output of the core: what the driver must do, and in which order.

The driver handles one Ready at a time:

1. If `leads` is true, it may send `messages` at once: a leader's appends overlap its own fsync (thesis 10.2.1).
   Otherwise they wait until step 3, because they may depend on a term or vote that is not on disk yet.
2. It makes `snapshot` durable, then term and vote of `hard_state`, then `entries`. `entries` begin at or below the
   log's end plus one, and replace the entries that they overlap. The commit index becomes durable together with the
   first of them. Earlier would be wrong because the index may refer to the entries being replaced; DESIGN.md explains
   why not later. If `must_sync` is false, this step needs no fsync of its own.
3. It sends `messages_after_sync`: votes and acknowledgements (and `messages`, if they waited).
4. It applies `snapshot`, then `committed_entries`, in order. After step 2 all of them are durable. For each CONF_CHANGE
   entry it calls `Node.apply_conf_change` before it applies the next entry. Before that, it makes the commit index
   durable (`changes_members`). Otherwise a node could act on the change, crash, and forget that the change was
   committed. Nothing it sends would be wrong, but the others could wait for it for ever.
5. It calls `Node.advance`. Only now does this node's own log count for the quorum.

Between `Node.ready` and `Node.advance` the node accepts messages, ticks and proposals. Step 4 can outlast an election
timeout, so the driver sends `Node.take_heartbeats` while it is making progress there.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from consensus.messages import NONE, Entry, EntryKind, HardState, Message, Snapshot


class Role(IntEnum):
    """The role of a node (paper, figure 4). A learner is a follower that is no voter."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


@dataclass(frozen=True, slots=True)
class SoftState:
    """The leader as this node knows it, and the node's own role. Need not be stored."""

    leader: int = NONE
    role: Role = Role.FOLLOWER


@dataclass(frozen=True, slots=True)
class ReadState:
    """The answer to `Node.read_index`: the read with `context` may be answered once `index` is applied."""

    index: int
    context: bytes


@dataclass(frozen=True, slots=True)
class Ready:
    """What the driver must do, see the module's docstring. Fields that are None or empty require nothing.

    snapshot_needed: create a new snapshot, because a member needs one and the storage's is older than its membership.
    This is not urgent and will be repeated.
    """

    leads: bool
    must_sync: bool
    soft_state: SoftState | None = None
    hard_state: HardState | None = None
    read_states: tuple[ReadState, ...] = ()
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    committed_entries: tuple[Entry, ...] = ()
    messages: tuple[Message, ...] = ()
    messages_after_sync: tuple[Message, ...] = ()
    snapshot_needed: bool = False

    @property
    def changes_members(self) -> bool:
        """True if the commit index must be durable before `committed_entries` are applied; see step 4."""
        return any(entry.kind == EntryKind.CONF_CHANGE for entry in self.committed_entries)
