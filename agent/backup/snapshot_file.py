"""The file format of a cluster's snapshot: encoding and decoding of its records. No I/O.

    file     magic 8 | record ...
    record   length u32 | kind u8 | crc u32 | body      little-endian; length: of the body, in bytes

    header   `Header`, first                 blob     SHA-256 (32 bytes) | the bytes it names
    table    a piece of the table's image    lacking  SHA-256 of a referenced blob that no agent had
    runs     finished runs, `Runs`           missing  a range of finished runs that no agent had, `MissingRuns`
    end      `End`, last. Without it the file was truncated

The CRC-32C of a record continues that of the previous record, beginning with the magic. So changed, missing and moved
records are detected, and the last CRC covers the whole file. Structs are msgpack, in array form.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import Final

import msgspec
from crc32c import crc32c

from agent.errors import PrimeError
from agent.store.blobs import BLOB_BYTES_MAX
from agent.store.history.history import Position, StoredRun

MAGIC: Final = b"primesnp"
FORMAT: Final = 1
DIGEST_BYTES: Final = 32
BODY_BYTES_MAX: Final = 2 * BLOB_BYTES_MAX  # a blob, or a record of one large finished run
_RECORD: Final = struct.Struct("<IBI")
_CHECKED: Final = struct.Struct("<IB")
_encode: Final = msgspec.msgpack.Encoder().encode


class SnapshotError(PrimeError):
    """The data is not a snapshot, or is incomplete. The message says where."""


class Kind(IntEnum):
    """Kinds of records. Their numbers never change, because they are in files."""

    HEADER = 1
    TABLE = 2
    BLOB = 3
    LACKING = 4
    RUNS = 5
    MISSING_RUNS = 6
    END = 255


class Header(msgspec.Struct, array_like=True, frozen=True):
    """The header of a snapshot.

    Attributes:
        index, term: position of the table in the log.
        time_ms: when it was saved, since the epoch.
        version: of the program.
        agent: the agent that saved it.
        secret_keys: ids of the keys that are needed to read its secrets.
        history: whether it includes finished runs.
    """

    format: int
    cluster: str
    generation: int
    index: int
    term: int
    time_ms: int
    version: str
    agent: str
    secret_keys: tuple[str, ...]
    history: bool


class Runs(msgspec.Struct, array_like=True, frozen=True):
    """The finished runs after one position and up to `complete`, as `store.history.HistoryBatch`."""

    after: Position
    rows: tuple[StoredRun, ...]
    complete: Position


class MissingRuns(msgspec.Struct, array_like=True, frozen=True):
    """A range without finished runs: they were pruned or lost."""

    after: Position
    to: Position


class End(msgspec.Struct, array_like=True, frozen=True):
    """The number of items before the end."""

    blobs: int
    lacking: int
    runs: int


AnyBody = Header | Runs | MissingRuns | End
_KINDS: Final = {Header: Kind.HEADER, Runs: Kind.RUNS, MissingRuns: Kind.MISSING_RUNS, End: Kind.END}


class Writer:
    """An encoder of records, in the order of the calls. Not thread-safe."""

    def __init__(self) -> None:
        """Create a writer at the beginning of a file."""
        self._crc = crc32c(MAGIC)
        self._begun = False

    def record(self, kind: Kind, *body: bytes) -> bytes:
        """Return a record whose body is these parts. The first record is preceded by the magic."""
        length = sum(map(len, body))
        if length > BODY_BYTES_MAX:
            raise SnapshotError(f"a record is {length} bytes, above the limit of {BODY_BYTES_MAX}")
        crc = crc32c(_CHECKED.pack(length, kind), self._crc)
        for part in body:
            crc = crc32c(part, crc)
        self._crc = crc
        begin = b"" if self._begun else MAGIC
        self._begun = True
        return b"".join((begin, _RECORD.pack(length, kind, crc), *body))

    def struct(self, value: AnyBody) -> bytes:
        """Return the record of a struct."""
        return self.record(_KINDS[type(value)], _encode(value))


Record = tuple[Kind, bytes]


class Reader:
    """A decoder of records from pieces that may end anywhere; it also verifies them. Not thread-safe."""

    def __init__(self) -> None:
        """Create a reader at the beginning of a file."""
        self._buffer = bytearray()
        self._at = 0  # bytes of the file before the buffer
        self._crc = crc32c(MAGIC)
        self._begun = self._ended = False

    def feed(self, data: bytes) -> Iterator[Record]:
        """Yield the records that these bytes complete. Raises SnapshotError with the position of the error."""
        self._buffer += data
        if not self._begun and not self._begin():
            return
        while (record := self._next()) is not None:
            yield record

    def _begin(self) -> bool:
        head = bytes(self._buffer[: len(MAGIC)])
        if not MAGIC.startswith(head):
            raise SnapshotError("not a cluster snapshot; create one with `prime cluster snapshot save FILE`")
        self._begun = len(head) == len(MAGIC)
        if self._begun:
            self._drop(len(MAGIC))
        return self._begun

    def _next(self) -> Record | None:
        if self._ended and self._buffer:
            raise SnapshotError(f"byte {self._at}: unexpected data after the end of the snapshot")
        if len(self._buffer) < _RECORD.size:
            return None
        length, number, crc = _RECORD.unpack_from(self._buffer)
        if length > BODY_BYTES_MAX or number not in set(Kind):
            raise SnapshotError(f"byte {self._at}: damaged, or written by a later version: invalid record header")
        end = _RECORD.size + length
        if len(self._buffer) < end:
            return None
        body = bytes(self._buffer[_RECORD.size : end])
        found = crc32c(body, crc32c(_CHECKED.pack(length, number), self._crc))
        if found != crc:
            raise SnapshotError(f"byte {self._at}: damaged: checksum mismatch")
        self._crc = crc
        self._drop(end)
        self._ended = number == Kind.END
        return Kind(number), body

    def _drop(self, count: int) -> None:
        del self._buffer[:count]
        self._at += count

    def finish(self) -> None:
        """Check that the file is complete. Raises SnapshotError if the end is missing."""
        if not self._ended or self._buffer:
            raise SnapshotError(f"byte {self._at}: truncated: unexpected end of file")


def records(pieces: Iterable[bytes]) -> Iterator[Record]:
    """Yield the records of a whole file, from its header to its end. Raises SnapshotError."""
    reader = Reader()
    first = True
    for piece in pieces:
        for kind, body in reader.feed(piece):
            if first != (kind is Kind.HEADER):
                raise SnapshotError("the snapshot header is missing or misplaced")
            first = False
            yield kind, body
    reader.finish()


def decode[StructT: AnyBody](body: bytes, kind: type[StructT]) -> StructT:
    """Return the struct in a record. Raises SnapshotError, also for a header of a later format."""
    try:
        found = msgspec.msgpack.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise SnapshotError(f"cannot read a record of kind {kind.__name__}: {error}") from error
    if isinstance(found, Header) and found.format > FORMAT:
        raise SnapshotError(
            f"unsupported snapshot format {found.format} (expected {FORMAT}); use the release that saved it"
        )
    return found


def blob_of(body: bytes) -> tuple[str, bytes]:
    """Return (name, bytes) of a blob's record. Raises SnapshotError if the bytes do not match the name."""
    digest = body[:DIGEST_BYTES]
    data = body[DIGEST_BYTES:]
    if hashlib.sha256(data).digest() != digest:
        raise SnapshotError(f"blob {digest.hex()} does not match its hash")
    return digest.hex(), data
