"""The rules for differing tables and clocks of the members, and what the leader does about them. No I/O.

The log is the same everywhere (Raft). If tables differ at the same index, an agent has applied the log differently. It
is impossible to see which table is right, but the cluster has promised what a majority of the voters has:

- A majority has the leader's table: agents with another one stop, and are replaced by agents with an empty directory.
- A majority has another table: the leader first transfers the lead, and the new leader makes this agent stop.
- Neither has a majority, or not yet: nothing more is proposed, because new decisions could be wrong.

For clocks, the median of the voters counts: a wrong clock cannot move it while most are right. Of two in the middle the
earlier one counts, because the table's time does not go back. A late clock delays deadlines until an operator sets it.
An early one would make them expire now, and permanently.

An agent that shares no index with the leader counts for neither side.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

SKEW_MS: Final = 30_000  # tolerated error of a clock, and of a command's time
Digests = Mapping[int, bytes]  # hash of the table by log index


def ahead_ms(me: int, voters: Set[int], offsets_ms: Mapping[int, int]) -> int | None:
    """Return how far the leader's own clock is ahead of the voters' median. None: fewer than a majority are known.

    offsets_ms: how far others' clocks are ahead of the leader's, by node.
    """
    known = sorted({**offsets_ms, me: 0}[node] for node in voters if node == me or node in offsets_ms)
    return -known[(len(known) - 1) // 2] if len(known) > len(voters) // 2 else None


class Step(Enum):
    """What the leader does."""

    GO_ON = auto()
    STOP_OTHERS = auto()  # all agents with another table
    TRANSFER = auto()  # the lead, to a voter with another table
    HOLD = auto()  # no proposals


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a comparison.

    step: what to do. differ: {node: index at which its table differs from the leader's}.
    """

    step: Step
    differ: Mapping[int, int]


def judge(me: int, voters: Set[int], own: Digests, others: Mapping[int, Digests]) -> Verdict:
    """Compare the tables at the newest shared index.

    me: the leader's node, whose hashes are `own`. others: the hashes of other agents, by node.
    """
    agree = {me}
    differ = dict[int, int]()
    for node, theirs in others.items():
        index = max(own.keys() & theirs.keys(), default=None)
        if index is None:
            continue
        if own[index] == theirs[index]:
            agree.add(node)
        else:
            differ[node] = index
    quorum = len(voters) // 2 + 1
    if not differ:
        step = Step.GO_ON
    elif len(agree & voters) >= quorum:
        step = Step.STOP_OTHERS
    elif len(differ.keys() & voters) >= quorum:
        step = Step.TRANSFER
    else:
        step = Step.HOLD
    return Verdict(step, differ)
