"""Gossip messages and their encoding: msgpack arrays. Invalid messages are refused with one error."""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

import msgspec

from transport.gossip.errors import MessageMalformed, MetadataTooLarge, RumorTooLarge

COUNT_MAX: Final = 2**63 - 1
MESSAGE_BYTES_MAX: Final = 64 * 1024  # the limit of the control lane
METADATA_BYTES_MAX: Final = 512
KEY_BYTES_MAX: Final = 128
PAYLOAD_BYTES_MAX: Final = 2048
ITEM_BYTES_MAX: Final = PAYLOAD_BYTES_MAX + KEY_BYTES_MAX + 32  # the largest rumor or update, encoded
MARKS_MAX: Final = 256  # on one page

Id = Annotated[int, msgspec.Meta(ge=1)]  # msgpack numbers have at most 64 bits
Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]
Key = Annotated[bytes, msgspec.Meta(max_length=KEY_BYTES_MAX)]
Payload = Annotated[bytes, msgspec.Meta(max_length=PAYLOAD_BYTES_MAX)]


class State(IntEnum):
    """The assumed state of a member. Within one incarnation the greater one wins. The numbers never change."""

    ALIVE = 0
    SUSPECT = 1  # it did not answer a probe; it has some time to refute
    DEAD = 2  # it did not refute in time. It still can, with a higher incarnation
    LEFT = 3  # it left by itself. It can come back, with a higher incarnation


class Metadata(msgspec.Struct, array_like=True, frozen=True):
    """A member's description of itself, at most METADATA_BYTES_MAX encoded.

    Attributes:
        address: HOST:PORT for other agents.
        http: HOST:PORT for HTTP clients.
        version: of its program.
    """

    address: str = ""
    http: str = ""
    version: str = ""
    labels: dict[str, str] = {}


class Update(msgspec.Struct, array_like=True, frozen=True):
    """A fact about a member. source: the member that reports it. age_ms: how long the sender has known its end."""

    id: Id
    incarnation: Count
    state: State
    source: Id
    metadata: Metadata
    age_ms: Count = 0


class Rumor(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A value for all members. Of the rumors with one key, the one with the highest (epoch, seq) counts."""

    key: Key
    epoch: Count
    seq: Count
    payload: Payload

    @property
    def version(self) -> tuple[int, int]:
        """The order of the rumors with one key."""
        return self.epoch, self.seq


class Ping(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=1):
    """A probe. number: identifies it in the answer."""

    number: Count


class Ack(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=2):
    """The answer to a Ping. As the answer to a PingRequest: the target has answered."""

    number: Count


class PingRequest(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=3):
    """A request to probe `target` for the sender, and to answer with Ack or Nack."""

    number: Count
    target: Id


class Nack(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=4):
    """An answer to a PingRequest: the target has not answered the helper (Lifeguard, 4.1: local health)."""

    number: Count


class Broadcast(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=5):
    """A message with updates and rumors only."""


class MemberPage(msgspec.Struct, array_like=True, frozen=True):
    """All ids of the sender from `first` up to `until`, exclusive (None = the end), with incarnation and state."""

    first: Annotated[int, msgspec.Meta(ge=0)]
    until: Id | None
    marks: Annotated[list[tuple[Id, Count, State]], msgspec.Meta(max_length=MARKS_MAX)]


class RumorPage(msgspec.Struct, array_like=True, frozen=True):
    """All keys of the sender from `first` up to `until`, exclusive (None = the end), with epoch and seq."""

    first: Key
    until: Key | None
    marks: Annotated[list[tuple[Key, Count, Count]], msgspec.Meta(max_length=MARKS_MAX)]


class SyncRequest(msgspec.Struct, array_like=True, frozen=True, tag=6):
    """The first message of an exchange: the sender's versions. The answer is a SyncAnswer."""

    members: MemberPage
    rumors: RumorPage


class SyncAnswer(msgspec.Struct, array_like=True, frozen=True, tag=7):
    """The second message: has the updates and rumors that the requester lacks, and lists those that the sender lacks.

    The answer is a SyncRest, if the lists are not empty. next_member, next_rumor: where to continue if not all fitted.
    """

    members: Annotated[list[Id], msgspec.Meta(max_length=MARKS_MAX)]
    rumors: Annotated[list[Key], msgspec.Meta(max_length=MARKS_MAX)]
    next_member: Id | None = None
    next_rumor: Key | None = None


class SyncRest(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=8):
    """The last message of an exchange: has the updates and rumors that were listed."""


Body = Ping | Ack | PingRequest | Nack | Broadcast | SyncRequest | SyncAnswer | SyncRest


class Message(msgspec.Struct, array_like=True, frozen=True):
    """One message, with additional updates and rumors."""

    body: Body
    updates: list[Update] = []
    rumors: list[Rumor] = []


def supersedes(update: Update, other: Update) -> bool:
    """Return whether the first of two facts about one member wins. This is a total order: the sequence is irrelevant.

    Only the member itself raises its incarnation, to refute or to change its metadata. Within one incarnation the worse
    state wins. The metadata break the tie between two lives of a member with the same incarnation.
    """
    ours = (update.incarnation, update.state)
    theirs = (other.incarnation, other.state)
    if ours != theirs:
        return ours > theirs
    return update.metadata != other.metadata and _encoder.encode(update.metadata) > _encoder.encode(other.metadata)


_encoder: Final = msgspec.msgpack.Encoder(order="deterministic")
_decoder: Final = msgspec.msgpack.Decoder(Message)


def encode(message: Message) -> bytes:
    """Return a frame's payload."""
    return _encoder.encode(message)


def size(part: msgspec.Struct) -> int:
    """Return the encoded size of a part of a message, in bytes."""
    return len(_encoder.encode(part))


def decode(data: bytes) -> Message:
    """Decode a frame's payload. Raises MessageMalformed, and no other error."""
    if len(data) > MESSAGE_BYTES_MAX:
        raise MessageMalformed(f"the message is {len(data)} bytes, above the limit of {MESSAGE_BYTES_MAX}")
    try:
        message = _decoder.decode(data)
        for update in message.updates:
            check_metadata(update.metadata)
    except (ValueError, RecursionError, MetadataTooLarge) as error:  # msgspec's errors are ValueErrors
        raise MessageMalformed(str(error)) from error
    return message


def check_metadata(metadata: Metadata) -> None:
    """Raise MetadataTooLarge if needed."""
    found = size(metadata)
    if found > METADATA_BYTES_MAX:
        raise MetadataTooLarge(
            f"the metadata is {found} bytes, above the limit of {METADATA_BYTES_MAX}; use fewer or shorter labels"
        )


def check_rumor(rumor: Rumor) -> None:
    """Raise RumorTooLarge if needed."""
    if len(rumor.key) > KEY_BYTES_MAX or len(rumor.payload) > PAYLOAD_BYTES_MAX:
        raise RumorTooLarge(
            f"a key of {len(rumor.key)} and a payload of {len(rumor.payload)} bytes are too large: "
            f"at most {KEY_BYTES_MAX} and {PAYLOAD_BYTES_MAX}; send a reference to the data instead"
        )
