"""Messages between agents without a cluster, and the record that each of them has on disk. No I/O.

There are three requests with one response: the state of the receiver as its disk has it (`BootstrapState`). The sender
keeps the responses (`View`). `protocol.py` decides what follows from them.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec

from agent.cluster.rpc import Request, Response
from agent.runtable import levels

FOUNDERS_MAX: Final = 9

_Id = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
_Address = Annotated[str, msgspec.Meta(min_length=1, max_length=262)]  # a DNS name and a port
_Hash = Annotated[str, msgspec.Meta(max_length=32)]
_Cluster = Annotated[str, msgspec.Meta(max_length=16)]
_Positive = Annotated[int, msgspec.Meta(gt=0, lt=2**53)]
_Number = Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
_CROCKFORD: Final = str.maketrans("ijklmnopqrstuv", "jkmnpqrstvwxyz")  # from base32hex (RFC 4648, 7)
_encode: Final = msgspec.msgpack.Encoder().encode


class Founder(msgspec.Struct, array_like=True, frozen=True, order=True):
    """An agent that takes part in founding.

    id: for people. node: for Raft. address: the agent's entry of the list, or its own address if it has no entry.
    """

    id: _Id
    node: _Positive
    address: _Address


class FoundingSet(msgspec.Struct, array_like=True, frozen=True, order=True):
    """The agents that found a cluster together. number: the number of the try. founders: sorted by node."""

    number: _Positive
    founders: Annotated[tuple[Founder, ...], msgspec.Meta(min_length=1, max_length=FOUNDERS_MAX)]

    @property
    def cluster(self) -> str:
        """The cluster's id: 8 characters of Crockford's base32, the same on every agent that computes it."""
        digest = hashlib.sha256(_encode(self)).digest()
        return base64.b32hexencode(digest[:5]).decode().lower().translate(_CROCKFORD)


class Record(msgspec.Struct, array_like=True, frozen=True):
    """The record on an agent's disk.

    Attributes:
        promised: the set with which it founds a cluster, if that set becomes complete.
        refused_to: it never promises another set up to this number.
        founding: the `founding_hash` under which it made the promise.
    """

    promised: FoundingSet | None = None
    refused_to: _Number = 0
    founding: _Hash = ""


class Hello(Request, frozen=True):
    """Request for the receiver's state. founding: the sender's `founding_hash`; "" means that it only joins."""

    me: Founder
    founding: _Hash


class PromiseAsked(Request, frozen=True):
    """Request to promise this set, which the sender has promised."""

    me: Founder
    founding: _Hash
    founders: FoundingSet


class RefuseAsked(Request, frozen=True):
    """Request to refuse this set, because the sender has promised it and wants to withdraw."""

    me: Founder
    founding: _Hash
    founders: FoundingSet


class BootstrapState(Response, frozen=True):
    """The response to all three requests.

    cluster: "" means that the receiver belongs to none. Otherwise generation and members describe its cluster.
    """

    me: Founder
    founding: _Hash
    promised: FoundingSet | None = None
    refused_to: _Number = 0
    cluster: _Cluster = ""
    generation: Annotated[int, msgspec.Meta(ge=0, lt=2**32)] = 0
    members: Annotated[tuple[Founder, ...], msgspec.Meta(max_length=1000)] = ()

    def refuses(self, founders: FoundingSet) -> bool:
        """Whether the receiver has refused this set, which means that it never promises it."""
        return self.promised != founders and self.refused_to >= founders.number


AnyRequest = Hello | PromiseAsked | RefuseAsked


@dataclass(frozen=True, slots=True)
class ReceivedState:
    """A response and the time at which it was received."""

    state: BootstrapState
    at_ms: int


@dataclass(slots=True)
class Responses:
    """All responses so far. names: the addresses of each entry. received: the last response of each address."""

    names: Mapping[str, Sequence[str]] = field(default_factory=dict)
    received: dict[str, ReceivedState] = field(default_factory=dict)

    def renew(self, names: Mapping[str, Sequence[str]]) -> None:
        """Set the addresses to which the entries resolve now, and forget responses from other addresses (P12)."""
        self.names = names
        known = {address for addresses in names.values() for address in addresses}
        self.received = {address: response for address, response in self.received.items() if address in known}

    def at(self, entry: str) -> ReceivedState | None:
        """Return the response for an entry. None if it has several addresses: such an entry does not found."""
        addresses = self.names.get(entry, ())
        return self.received.get(addresses[0]) if len(addresses) == 1 else None

    def of(self, founder: Founder) -> ReceivedState | None:
        """Return the last response of exactly this founder."""
        received = self.at(founder.address)
        return received if received is not None and received.state.me == founder else None

    def is_refused(self, founders: FoundingSet) -> bool:
        """Whether a member of the set has refused it."""
        answers = [received for founder in founders.founders if (received := self.of(founder)) is not None]
        return any(response.state.refuses(founders) for response in answers)

    def replaced(self, founders: FoundingSet) -> list[Founder]:
        """Return members at whose address another agent answers now: they have lost their disk."""
        return [
            founder
            for founder in founders.founders
            if self.at(founder.address) is not None and self.of(founder) is None
        ]

    def members(self) -> list[BootstrapState]:
        """Return the responses of agents that belong to a cluster."""
        return [response.state for response in self.received.values() if response.state.cluster]


def founding_hash(join: Sequence[str], expect: int) -> str:
    """Return a hash of what agents that found together must share: the release, the list in any order, and N.

    Each founder writes the first table itself, and that has the feature level of its release.
    """
    return hashlib.sha256(_encode([levels.NEWEST, expect, sorted(set(join))])).hexdigest()[:32]


def describe(founders: Iterable[Founder]) -> str:
    """Return the founders as text for people."""
    return ", ".join(f"{founder.id} at {founder.address}" for founder in founders)
