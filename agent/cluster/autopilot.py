"""The autopilot: decides the next change of the cluster's members, from the run table and Raft's contacts. No I/O.

The rules, in the order in which they are checked:

1. Only one change at a time. While a joint configuration is active, wait.
2. A member without an agent row was removed, so it leaves. If it leads, it first transfers the lead. If no other voter
   is reachable, a learner that is ready first gets a vote for that. All removed learners leave in one change.
3. A leader whose disk is full transfers the lead to a voter with space, because it could accept no request for any
   agent.
4. All agents that are not members yet become learners in one change, and receive the log.
5. The number of voters is odd: at most five, and three as soon as there are three agents. The order of preference is:
   the leader, reachable voters, learners that are ready, unreachable voters. An unreachable voter keeps its vote until
   another agent can replace it. All of this is one joint change (thesis, 4.3). Two voters keep their votes while a
   third, reachable agent gets ready: with a single voter, accepted requests would be on one disk. If there is no third
   agent, as after an operator removed it, one voter remains: two could decide nothing after the loss of either.
6. A learner is ready when it has kept up with the log for `READY_S`, has all blobs and history, and is reachable.
7. An ephemeral agent stays a learner, and counts for none of these numbers.
8. An agent that is about to leave ranks after the learners that are ready. If it leads, it transfers the lead as in 2.

Raft's own contact decides whether an agent is reachable, not gossip: what counts is whether the leader can reach a
quorum. An agent that has been unreachable for an hour is removed, unless fewer than three voters would remain
(`forgotten`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from consensus.configuration import Change, ConfChange, ConfChangeKind

VOTERS_MAX: Final = 5
VOTERS_KEPT: Final = 3  # the autopilot alone does not go below this
READY_S: Final = 10.0
SILENT_S: Final = 10.0  # after this time without contact a voter is replaced if possible
FORGET_S: Final = 3600.0


@dataclass(frozen=True, slots=True)
class AgentStatus:
    """What the leader knows about one agent.

    Attributes:
        node: its node number.
        silent_s: time since the last contact; 0 for the leader itself.
        kept_up_s: how long it has kept up with the log.
        complete: it reports that it has all blobs and history.
        has_room: its disk has space.
        ephemeral: it never votes.
        leaving: an operator waits to remove it.
    """

    node: int
    silent_s: float = 0.0
    kept_up_s: float = 0.0
    complete: bool = True
    has_room: bool = True
    ephemeral: bool = False
    leaving: bool = False

    @property
    def reachable(self) -> bool:
        """Whether it is reachable, and so counts for a majority now."""
        return self.silent_s < SILENT_S

    @property
    def available(self) -> bool:
        """Whether it could take the place of a voter, once it has the data."""
        return self.reachable and not self.ephemeral and not self.leaving

    @property
    def ready(self) -> bool:
        """Whether it may become a voter."""
        return self.available and self.complete and self.kept_up_s >= READY_S


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The leader's view of the cluster.

    Attributes:
        agents: the agents in the table, by node.
        removed_reachable: members that are no longer in the table but still reachable.
        joint: a change of members is under way.
    """

    leader: int
    voters: frozenset[int]
    learners: frozenset[int]
    agents: Mapping[int, AgentStatus]
    removed_reachable: frozenset[int] = frozenset()
    joint: bool = False


@dataclass(frozen=True, slots=True)
class Transfer:
    """Transfer the lead to the node `to`."""

    to: int


def voter_count(agents: int) -> int:
    """Return how many voters a cluster has when all of its `agents` are ready: an odd number, at most VOTERS_MAX."""
    size = min(VOTERS_MAX, agents)
    return size - 1 + size % 2


def next_step(view: ClusterView) -> ConfChange | Transfer | None:
    """Return the next step. None: nothing to do, or a step must be waited for."""
    if view.joint:
        return None
    removed = (view.voters | view.learners) - view.agents.keys()
    if gone := removed & view.learners:
        return _change(Change(ConfChangeKind.REMOVE, node) for node in sorted(gone))
    if view.leader in removed or view.agents[view.leader].leaving:
        step = _successor(view) or _promote_learner(view)
        if step is not None:
            return step
    elif not view.agents[view.leader].has_room and (transfer := _with_space(view)) is not None:
        return transfer
    if new := view.agents.keys() - view.voters - view.learners:
        return _change(Change(ConfChangeKind.ADD_LEARNER, node) for node in sorted(new))
    target = _target_voters(view)
    if target == view.voters or not _can_agree(view, target):
        return None
    return _change(
        [
            *(Change(ConfChangeKind.ADD_VOTER, node) for node in sorted(target - view.voters)),
            *(Change(ConfChangeKind.REMOVE, node) for node in sorted(removed)),
            *(Change(ConfChangeKind.ADD_LEARNER, node) for node in sorted(view.voters - target - removed)),
        ]
    )


def replacements(view: ClusterView) -> list[AgentStatus]:
    """Return the agents without a vote that could get one."""
    return [agent for node, agent in sorted(view.agents.items()) if node not in view.voters and agent.available]


def removable(view: ClusterView) -> list[int]:
    """Return agents that have been unreachable for an hour and whose vote is not needed. Their rows may be removed."""
    voters_left = len(view.voters)
    nodes = []
    for node, agent in sorted(view.agents.items()):
        if agent.silent_s < FORGET_S or node == view.leader:
            continue
        if node in view.voters:
            if voters_left <= VOTERS_KEPT:
                continue
            voters_left -= 1
        nodes.append(node)
    return nodes


def _change(changes: Iterable[Change]) -> ConfChange:
    return ConfChange(tuple(changes))


def _successor(view: ClusterView) -> Transfer | None:
    staying = [agent for node, agent in view.agents.items() if node in view.voters and agent.available]
    return Transfer(min(staying, key=lambda agent: (not agent.has_room, agent.node)).node) if staying else None


def _with_space(view: ClusterView) -> Transfer | None:
    """Return the transfer to the suitable voter with the latest contact."""
    candidates = [
        agent for node, agent in view.agents.items() if node in view.voters and agent.available and agent.has_room
    ]
    return Transfer(min(candidates, key=lambda agent: (agent.silent_s, agent.node)).node) if candidates else None


def _promote_learner(view: ClusterView) -> ConfChange | None:
    """Return the change that gives a learner a vote, so that it can take the lead from the last reachable voter."""
    ready = frozenset(sorted(node for node, agent in view.agents.items() if node in view.learners and agent.ready)[:1])
    if not ready or not _can_agree(view, view.voters | ready):
        return None
    return _change([Change(ConfChangeKind.ADD_VOTER, node) for node in ready])


def _target_voters(view: ClusterView) -> frozenset[int]:
    """Return the wanted voters. They always include the leader: it is not replaced but transfers the lead first."""
    voters = [agent for agent in view.agents.values() if agent.node in view.voters]
    ranked = [
        *(agent.node for agent in voters if agent.node == view.leader),
        *sorted(agent.node for agent in voters if agent.available and agent.node != view.leader),
        *sorted(agent.node for agent in view.agents.values() if agent.node in view.learners and agent.ready),
        *sorted(agent.node for agent in voters if agent.reachable and agent.leaving and agent.node != view.leader),
        *sorted(agent.node for agent in voters if not agent.reachable and agent.node != view.leader),
    ]
    if (
        len(ranked) == 2
        and len(voters) == 2
        and any(agent.reachable and not agent.ephemeral for node, agent in view.agents.items() if node not in ranked)
    ):
        return frozenset(ranked)
    return frozenset(ranked[: voter_count(len(ranked))])


def _can_agree(view: ClusterView, target: frozenset[int]) -> bool:
    """Whether both halves of the joint change have a reachable majority. Otherwise the change would only block."""
    reachable = view.removed_reachable | {node for node, agent in view.agents.items() if agent.reachable}
    return all(2 * len(half & reachable) > len(half) for half in (view.voters, target))
