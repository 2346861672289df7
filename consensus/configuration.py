"""The members of the cluster, and their changes by joint consensus (paper, section 6; thesis, 4.3), as in etcd.

A change of one voter takes one step, because any majority of the old voters overlaps any majority of the new ones.
Larger changes go through a joint configuration, in which both halves must agree. A configuration takes effect when its
entry is *applied*; `node` enforces the rules that make this safe.

A voter of the outgoing half that becomes a learner stays a voter until the joint configuration is left:
`learners_next`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import IntEnum
from functools import reduce

import msgspec

from consensus.errors import ConfigError
from consensus.messages import ConfState
from consensus.quorum import JointVoters


class ConfChangeKind(IntEnum):
    """The kind of a change. The numbers never change, because they are in logs. Agents' addresses are no part of it."""

    ADD_VOTER = 0
    REMOVE = 1
    ADD_LEARNER = 2


class Transition(IntEnum):
    """How to apply a change.

    AUTO: joint only if more than one thing changes. IMPLICIT, EXPLICIT: always joint. The leader proposes by itself to
    leave the joint configuration, except for EXPLICIT, which needs a request.
    """

    AUTO = 0
    IMPLICIT = 1
    EXPLICIT = 2


class Change(msgspec.Struct, array_like=True, frozen=True):
    """The change of one node."""

    kind: ConfChangeKind
    node: int


class ConfChange(msgspec.Struct, array_like=True, frozen=True):
    """The content of a CONF_CHANGE entry. No changes: leave the joint configuration. context: for the proposer."""

    changes: tuple[Change, ...] = ()
    transition: Transition = Transition.AUTO
    context: bytes = b""

    @property
    def leaves_joint(self) -> bool:
        """True if it leaves a joint configuration."""
        return not self.changes and self.transition == Transition.AUTO

    @property
    def enters_joint(self) -> bool:
        """True if it enters a joint configuration."""
        return self.transition != Transition.AUTO or len(self.changes) > 1


def encode(change: ConfChange) -> bytes:
    """Return the data of its entry."""
    return msgspec.msgpack.encode(change)


def decode(data: bytes) -> ConfChange:
    """Decode the data of an entry. Raises ConfigError for data that `encode` has not produced."""
    try:
        return msgspec.msgpack.decode(data, type=ConfChange)
    except msgspec.MsgspecError as error:
        raise ConfigError(f"the entry is not a configuration change: {error}") from error


@dataclass(frozen=True, slots=True)
class Configuration:
    """Voters and learners. All values of this type satisfy the invariants of `check`."""

    voters: JointVoters = field(default_factory=JointVoters)
    learners: frozenset[int] = frozenset()
    learners_next: frozenset[int] = frozenset()
    auto_leave: bool = False

    @property
    def joint(self) -> bool:
        """True if two majorities are needed."""
        return bool(self.voters.outgoing)

    @property
    def members(self) -> frozenset[int]:
        """All nodes that get the log."""
        return self.voters.incoming | self.voters.outgoing | self.learners

    @property
    def singleton(self) -> bool:
        """True if one node alone is a majority."""
        return len(self.voters.incoming) == 1 and not self.joint

    def conf_state(self) -> ConfState:
        """Return its stored form."""
        return ConfState(
            tuple(sorted(self.voters.incoming)),
            tuple(sorted(self.learners)),
            tuple(sorted(self.voters.outgoing)),
            tuple(sorted(self.learners_next)),
            self.auto_leave,
        )

    def __str__(self) -> str:
        text = f"voters={self.voters}"
        for name, nodes in (("learners", self.learners), ("learners_next", self.learners_next)):
            text += f" {name}={JointVoters(nodes)}" if nodes else ""
        return text + (" autoleave" if self.auto_leave else "")


def restore(state: ConfState) -> Configuration:
    """Return the configuration for its stored form. Raises ConfigError if it breaks an invariant."""
    return check(
        Configuration(
            JointVoters(frozenset(state.voters), frozenset(state.voters_outgoing)),
            frozenset(state.learners),
            frozenset(state.learners_next),
            state.auto_leave,
        )
    )


def check(config: Configuration) -> Configuration:
    """Return `config` if it satisfies the invariants. Raises ConfigError."""
    voters = config.voters
    if config.learners & (voters.incoming | voters.outgoing):
        raise ConfigError(f"a node is both voter and learner: {config}")
    if not config.learners_next <= voters.outgoing:
        raise ConfigError(f"learners_next may only contain outgoing voters: {config}")
    if config.learners_next & voters.incoming:
        raise ConfigError(f"a node in learners_next is also an incoming voter: {config}")
    if not config.joint and config.auto_leave:
        raise ConfigError(f"only a joint configuration can be left: {config}")
    return config


def apply_change(config: Configuration, change: ConfChange) -> Configuration:
    """Return the configuration after `change`. Raises ConfigError if the change does not fit."""
    if change.leaves_joint:
        return leave_joint(config)
    if change.enters_joint:
        return enter_joint(config, change.changes, auto_leave=change.transition != Transition.EXPLICIT)
    return simple(config, change.changes)


def simple(config: Configuration, changes: Iterable[Change]) -> Configuration:
    """Change at most one voter, in one step (thesis, 4.1)."""
    if config.joint:
        raise ConfigError("can't apply simple config change in joint config")
    after = _apply(config, changes)
    if len(after.voters.incoming ^ config.voters.incoming) > 1:
        raise ConfigError("more than one voter changed without entering joint config")
    return check(after)


def enter_joint(config: Configuration, changes: Iterable[Change], *, auto_leave: bool) -> Configuration:
    """Keep the present voters as the outgoing half, and change the incoming one."""
    if config.joint:
        raise ConfigError("config is already joint")
    if not config.voters.incoming:
        raise ConfigError("can't make a zero-voter config joint")
    both = replace(config, voters=JointVoters(config.voters.incoming, config.voters.incoming))
    return check(replace(_apply(both, changes), auto_leave=auto_leave))


def leave_joint(config: Configuration) -> Configuration:
    """Drop the outgoing half. Nodes that are neither in the incoming half nor learners have left the cluster."""
    if not config.joint:
        raise ConfigError("can't leave a non-joint config")
    return check(Configuration(JointVoters(config.voters.incoming), config.learners | config.learners_next))


def _apply(config: Configuration, changes: Iterable[Change]) -> Configuration:
    after = reduce(_change_one, (change for change in changes if change.node), config)
    if not after.voters.incoming:
        raise ConfigError("removed all voters")
    return after


def _change_one(config: Configuration, change: Change) -> Configuration:
    node = frozenset({change.node})
    if change.kind == ConfChangeKind.ADD_LEARNER and change.node in config.learners:
        return config
    removed = replace(
        config,
        voters=replace(config.voters, incoming=config.voters.incoming - node),
        learners=config.learners - node,
        learners_next=config.learners_next - node,
    )
    match change.kind:
        case ConfChangeKind.REMOVE:
            return removed
        case ConfChangeKind.ADD_VOTER:
            return replace(removed, voters=replace(removed.voters, incoming=removed.voters.incoming | node))
        case ConfChangeKind.ADD_LEARNER:
            if change.node in config.voters.outgoing:
                return replace(removed, learners_next=removed.learners_next | node)
            return replace(removed, learners=removed.learners | node)
