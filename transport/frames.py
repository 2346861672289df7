"""The format of a frame: a fixed header, then a payload that only the agent understands.

    magic 4 | version u8 | kind u8 | lane u8 | 0 u8 | cluster 16 | generation u32 | sender u64 | epoch u32 | payload

Numbers are big-endian. The header identifies the sender and its cluster, so that a frame can be refused before its
payload is read. It does not authenticate: every holder of the cluster's key can claim to be any sender.

An agent that does not belong to a cluster yet is an *outsider*: its frames name the empty cluster. It may send requests
to any agent and answers to other outsiders. Members refuse all other frames of an outsider. An outsider accepts only
requests and answers, from any agent. Members of different clusters are outsiders to each other, except that they may
answer each other. In this way they find out that their clusters differ.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Final

import msgspec

from transport.errors import ForeignCluster, ForeignGeneration, FrameMalformed, PayloadTooLarge, VersionUnknown

MAGIC: Final = b"\xf0PRM"  # the first byte cannot begin a text
VERSION: Final = 1
CLUSTER_BYTES_MAX: Final = 16
_HEADER: Final = struct.Struct(">4sBBBB16sIQI")
HEADER_BYTES: Final = _HEADER.size


class Lane(IntEnum):
    """Separate connections, so that small, urgent frames never wait behind large ones."""

    CONTROL = 1  # votes, heartbeats, acknowledgements, outcomes
    BULK = 2  # appends, proposals, chunks of snapshots and blobs
    GOSSIP = 3  # dropped first for a slow peer


PAYLOAD_BYTES_MAX: Final = {Lane.CONTROL: 64 * 1024, Lane.BULK: 16 * 1024 * 1024, Lane.GOSSIP: 64 * 1024}
"""Largest payload of each lane. Senders should stay near 256 KiB, because encrypting more delays other frames."""
FRAME_BYTES_MAX: Final = HEADER_BYTES + max(PAYLOAD_BYTES_MAX.values())


class Kind(IntEnum):
    """What the payload contains. The numbers never change, because they are sent between versions."""

    RAFT = 1  # a message of consensus
    CHUNK = 2  # a part of a snapshot
    CHUNK_ANSWER = 3
    GOSSIP = 4
    REQUEST = 5  # expects an answer over the same connection
    ANSWER = 6


class Envelope(msgspec.Struct, frozen=True):
    """The agent's identity, which is in each of its frames.

    Attributes:
        cluster: the cluster's id, up to 16 bytes of ASCII without NUL; empty for an outsider.
        generation: counts the cluster's recoveries.
        sender: the agent's number, 0 for an agent that is not a member.
        epoch: counts the agent's lives.
    """

    cluster: str
    generation: int
    sender: int
    epoch: int

    def __post_init__(self) -> None:
        if not (self.cluster.isascii() and len(self.cluster) <= CLUSTER_BYTES_MAX and "\0" not in self.cluster):
            raise ValueError(f"a cluster ID must be 1 to {CLUSTER_BYTES_MAX} ASCII characters, not {self.cluster!r}")
        for name, value, bits in (
            ("generation", self.generation, 32),
            ("sender", self.sender, 64),
            ("epoch", self.epoch, 32),
        ):
            if not 0 <= value < 1 << bits:
                raise ValueError(f"{name} must fit in {bits} bits, not {value}")


class Frame(msgspec.Struct, frozen=True, gc=False):
    """A received frame.

    Attributes:
        route: the connection it came from, for `Transport.answer`; empty if it cannot be answered.
        outsider: its sender belongs to no cluster, or to another one than the receiver.
    """

    kind: Kind
    lane: Lane
    sender: int
    epoch: int
    payload: bytes
    route: bytes = b""
    outsider: bool = False


class Codec:
    """Encodes the frames of one agent, and decodes those that it accepts: see `decode`."""

    def __init__(self, envelope: Envelope) -> None:
        """Prepare the headers. envelope: the agent's own."""
        self._cluster = envelope.cluster.encode().ljust(CLUSTER_BYTES_MAX, b"\0")
        self._generation = envelope.generation
        self._headers = {
            (kind, lane): _HEADER.pack(
                MAGIC,
                VERSION,
                kind,
                lane,
                0,
                self._cluster,
                envelope.generation,
                envelope.sender,
                envelope.epoch,
            )
            for kind in Kind
            for lane in Lane
        }

    def encode(self, kind: Kind, lane: Lane, payload: bytes) -> bytes:
        """Return a frame. Raises PayloadTooLarge."""
        if len(payload) > PAYLOAD_BYTES_MAX[lane]:
            raise PayloadTooLarge(
                f"payload is {len(payload)} bytes, above the {lane.name} lane's limit of {PAYLOAD_BYTES_MAX[lane]}; "
                "send less, or use the other lane"
            )
        return self._headers[kind, lane] + payload

    def decode(self, data: bytes, route: bytes = b"") -> Frame:
        """Decode a whole frame. route: see `Frame`.

        A member accepts all frames of its cluster and generation, requests of outsiders, and requests and answers of
        other clusters' members. An outsider accepts requests and answers of all agents.

        Raises FrameMalformed, VersionUnknown, ForeignCluster, ForeignGeneration. The checks run in this order: size and
        magic (FrameMalformed), version, cluster, generation, the other fields (FrameMalformed). A later version may
        have other fields, so its version is checked before them.
        """
        if len(data) < HEADER_BYTES:
            raise FrameMalformed(f"the frame is {len(data)} bytes, shorter than the {HEADER_BYTES}-byte header")
        magic, version, kind, lane, zero, cluster, generation, sender, epoch = _HEADER.unpack_from(data)
        if magic != MAGIC:
            raise FrameMalformed("not a prime frame")
        if version != VERSION:
            raise VersionUnknown(f"unsupported frame version {version}; expected {VERSION}")
        alone = self._cluster == _NO_CLUSTER
        if alone or cluster != self._cluster:
            if kind not in (_FROM_ANYBODY if alone or cluster != _NO_CLUSTER else _FROM_OUTSIDERS):
                raise ForeignCluster(f"a frame of kind {kind} came from sender {sender} in another cluster")
        elif generation != self._generation:
            raise ForeignGeneration(f"sender {sender} has generation {generation}, expected {self._generation}")
        try:
            known_kind = _KINDS[kind]
            known_lane = _LANES[lane]
        except KeyError:
            raise FrameMalformed(f"unknown kind {kind} or lane {lane}") from None
        if zero:
            raise FrameMalformed("an undefined flag is set")
        if len(data) - HEADER_BYTES > PAYLOAD_BYTES_MAX[known_lane]:
            raise FrameMalformed(f"the frame is {len(data)} bytes, too large for the {known_lane.name} lane")
        outsider = cluster == _NO_CLUSTER or not (alone or cluster == self._cluster)
        return Frame(known_kind, known_lane, sender, epoch, data[HEADER_BYTES:], route, outsider)


_KINDS: Final = {int(kind): kind for kind in Kind}
_LANES: Final = {int(lane): lane for lane in Lane}
_NO_CLUSTER: Final = bytes(CLUSTER_BYTES_MAX)
_FROM_OUTSIDERS: Final = frozenset({Kind.REQUEST})  # kinds that a member accepts from outsiders
_FROM_ANYBODY: Final = frozenset({Kind.REQUEST, Kind.ANSWER})  # kinds that an outsider accepts from all agents
