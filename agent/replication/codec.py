"""The encoding of Raft messages between members: msgpack arrays of the structs in `consensus`.

The code that receives a decoded message trusts its type. So the decoder rejects everything that an honest member never
sends, with one error: numbers out of range, fields that the type does not have, entries with gaps, a message for
another member, and a sender that differs from the frame's.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Final

import msgspec

from agent.errors import PrimeError
from consensus import configuration
from consensus.errors import ConfigError
from consensus.messages import NO_LIMIT, NONE, TRANSFER, Message, MessageType
from consensus.snapshot_chunks import Chunk, ChunkAnswer
from transport.frames import Frame, Kind, Lane

_BULK: Final = frozenset({MessageType.APPEND, MessageType.PROPOSE, MessageType.SNAPSHOT})
_NO_TERM: Final = frozenset({MessageType.PROPOSE, MessageType.READ_INDEX})
_PASSED_ON: Final = _NO_TERM | {MessageType.TRANSFER_LEADER}  # forwarded by a follower in the name of the sender
_CONTEXT_BYTES_MAX: Final = 1024
_NUMBERS: Final = attrgetter("to", "sender", "term", "log_term", "index", "commit", "reject_hint")

_encoder: Final = msgspec.msgpack.Encoder()
_message_decoder: Final = msgspec.msgpack.Decoder(Message)
_chunk_decoder: Final = msgspec.msgpack.Decoder(Chunk)
_chunk_answer_decoder: Final = msgspec.msgpack.Decoder(ChunkAnswer)


class MalformedMessage(PrimeError):
    """The bytes are not a message that a member of this version sends to this one. None of it is processed (P8)."""


def lane(message: Message) -> Lane:
    """Return the lane for a message.

    All appends use the same lane, though many are small: an append that overtakes another looks like a loss.
    """
    return Lane.BULK if message.type in _BULK else Lane.CONTROL


def encode(value: Message | Chunk | ChunkAnswer) -> bytes:
    """Return the payload of a frame."""
    return _encoder.encode(value)


def decode_message(frame: Frame, own_id: int) -> Message:
    """Return the message in a frame of kind RAFT. own_id: this member's id. Raises MalformedMessage."""
    message = _decode(frame, Kind.RAFT, _message_decoder.decode)
    kind = message.type
    numbers = _NUMBERS(message)
    _require(min(numbers) >= 0 and max(numbers) < NO_LIMIT, "a number is out of range")
    _require(message.to == own_id, "the message is addressed to another member")
    _require(message.sender != NONE, "the message has no sender")
    _require(message.sender == frame.sender or kind in _PASSED_ON, "the message and its frame have different senders")
    _require((message.term == 0) == (kind in _NO_TERM), "the term is missing or not allowed for this message type")
    _require(message.log_term <= message.term, "the log term is higher than the message term")
    _require(len(message.context) <= _CONTEXT_BYTES_MAX, "the context is too long")
    for name, default in _FORBIDDEN[kind]:
        _require(getattr(message, name) == default, f"a {kind.name} has no {name}")
    check = _CHECKS.get(kind)
    if check is not None:
        check(message)
    return message


def decode_chunk(frame: Frame) -> Chunk:
    """Return the chunk in a frame of kind CHUNK. `Incoming` checks its bytes. Raises MalformedMessage."""
    chunk = _decode(frame, Kind.CHUNK, _chunk_decoder.decode)
    _require(0 < chunk.term < NO_LIMIT and 0 < chunk.index < NO_LIMIT, "the snapshot has an invalid index or term")
    _require(0 <= chunk.file < NO_LIMIT and 0 <= chunk.crc < 1 << 32, "a number is out of range")
    _require(len(chunk.data) > 0, "the chunk is empty")
    _require(0 <= chunk.offset <= chunk.size - len(chunk.data) < NO_LIMIT, "the data exceeds the declared size")
    return chunk


def decode_chunk_answer(frame: Frame) -> ChunkAnswer:
    """Return the chunk answer in a frame of kind CHUNK_ANSWER. Raises MalformedMessage."""
    answer = _decode(frame, Kind.CHUNK_ANSWER, _chunk_answer_decoder.decode)
    numbers = (answer.index, answer.file, answer.stored)
    _require(min(numbers) >= 0 and max(numbers) < NO_LIMIT, "a number is out of range")
    return answer


def _decode[ValueT](frame: Frame, kind: Kind, decode: Callable[[bytes], ValueT]) -> ValueT:
    _require(frame.kind is kind, f"unexpected frame of kind {frame.kind.name}")
    try:
        return decode(frame.payload)
    except (msgspec.DecodeError, RecursionError) as error:
        raise MalformedMessage(f"from {frame.sender}: {error}") from error


def _require(condition: bool, problem: str) -> None:  # noqa: FBT001  as in assert
    if not condition:
        raise MalformedMessage(problem)


# -- fields of each message type ---------------------------------------------------------------------------------------


def _check_append(message: Message) -> None:
    """Check that the entries follow the previous one and each other, and that terms never fall (paper, 5.3)."""
    entries = message.entries
    indexes = [entry.index for entry in entries]
    _require(indexes == list(range(message.index + 1, message.index + 1 + len(entries))), "the entries have gaps")
    terms = [message.log_term, *[entry.term for entry in entries], message.term]
    _require(terms == sorted(terms), "the entry terms decrease")
    _require(not entries or terms[1] > 0, "an entry has no term")
    _require(message.index > 0 or message.log_term == 0, "the first entry cannot have a previous term")


def _check_proposal(message: Message) -> None:
    _require(len(message.entries) > 0, "a proposal has no entries")
    _require(
        all(entry.index == entry.term == 0 for entry in message.entries), "a proposed entry has an index or a term"
    )


def _check_vote(message: Message) -> None:
    _require(message.context in (b"", TRANSFER), "unknown reason for an election")


def _check_snapshot(message: Message) -> None:
    _require(message.snapshot is not None, "the snapshot is missing")
    assert message.snapshot is not None
    meta = message.snapshot.meta
    state = meta.conf_state
    ids = (*state.voters, *state.learners, *state.voters_outgoing, *state.learners_next)
    _require(0 < meta.index < NO_LIMIT and 0 <= meta.term <= message.term, "the snapshot has an invalid index or term")
    _require(len(state.voters) > 0 and all(0 < node < NO_LIMIT for node in ids), "the snapshot has no members")
    try:
        configuration.restore(state)
    except ConfigError as error:
        raise MalformedMessage(f"invalid snapshot members: {error}") from error


def _check_rejection(message: Message) -> None:
    _require(message.reject or (message.reject_hint == 0 and message.log_term == 0), "a hint without a rejection")


_CHECKS: Final[dict[MessageType, Callable[[Message], None]]] = {
    MessageType.PROPOSE: _check_proposal,
    MessageType.APPEND: _check_append,
    MessageType.APPEND_RESPONSE: _check_rejection,
    MessageType.VOTE: _check_vote,
    MessageType.PRE_VOTE: _check_vote,
    MessageType.SNAPSHOT: _check_snapshot,
}

_FIELDS: Final[dict[MessageType, set[str]]] = {
    MessageType.PROPOSE: {"entries"},
    MessageType.APPEND: {"log_term", "index", "commit", "entries"},
    MessageType.APPEND_RESPONSE: {"log_term", "index", "reject", "reject_hint"},
    MessageType.VOTE: {"log_term", "index", "context"},
    MessageType.VOTE_RESPONSE: {"reject", "commit", "log_term"},
    MessageType.PRE_VOTE: {"log_term", "index", "context"},
    MessageType.PRE_VOTE_RESPONSE: {"reject", "commit", "log_term"},
    MessageType.SNAPSHOT: {"snapshot"},
    MessageType.HEARTBEAT: {"commit", "context"},
    MessageType.HEARTBEAT_RESPONSE: {"context"},
    MessageType.TIMEOUT_NOW: set(),
    MessageType.TRANSFER_LEADER: set(),
    MessageType.READ_INDEX: {"context"},
    MessageType.READ_INDEX_RESPONSE: {"index", "context"},
}

_FORBIDDEN: Final = {
    kind: tuple(
        (field.name, field.default)
        for field in msgspec.structs.fields(Message)
        if field.name not in {"type", "to", "sender", "term", *allowed}
    )
    for kind, allowed in _FIELDS.items()
}
