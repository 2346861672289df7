"""The events and actions of the bootstrap protocol: what happens to an agent, and what its driver must do. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from agent.cluster.bootstrap.messages import AnyRequest, BootstrapState, Founder, FoundingSet, Record

# -- events ------------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed. names: the addresses to which each entry of the list resolves now."""

    names: Mapping[str, Sequence[str]]


@dataclass(frozen=True, slots=True)
class ResponseReceived:
    """The agent at this address has responded to a request of this process."""

    address: str
    state: BootstrapState


@dataclass(frozen=True, slots=True)
class RequestReceived:
    """Another agent has sent a request."""

    request: AnyRequest


@dataclass(frozen=True, slots=True)
class RecordStored:
    """The record of the last Store is durable."""


@dataclass(frozen=True, slots=True)
class Membership:
    """The cluster to which this agent belongs.

    members: the agents that newcomers get to know. Pass the event again when they change.
    """

    cluster: str
    generation: int
    members: tuple[Founder, ...]


# -- actions -----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SendRequest:
    """Send a request to the agent at a resolved address."""

    address: str
    request: AnyRequest


@dataclass(frozen=True, slots=True)
class StoreRecord:
    """Make a record durable. Until then it is not sent, and no other Store follows."""

    record: Record


@dataclass(frozen=True, slots=True)
class FoundCluster:
    """Found the cluster of this set."""

    founders: FoundingSet


@dataclass(frozen=True, slots=True)
class JoinCluster:
    """Ask to join this cluster. members: its agents, as the agent at `address` knows them."""

    address: str
    cluster: str
    generation: int
    members: tuple[Founder, ...]


@dataclass(frozen=True, slots=True)
class Report:
    """Report to the operator. stuck: only the operator can help."""

    message: str
    stuck: bool = False


@dataclass(frozen=True, slots=True)
class Fail:
    """Stop the agent."""

    message: str


Event = Tick | ResponseReceived | RequestReceived | RecordStored | Membership
Action = SendRequest | StoreRecord | FoundCluster | JoinCluster | Report | Fail
