"""The encoding of a Raft log's records. Pure.

    an entry    msgpack [term, index, kind, data], as on the wire; its first byte is 0x94
    Noting      msgpack [term, index, kind, data, commit]: an entry, and the commit index when it was written
    Marker      1 u8 | index u64 | term u64    a leader's snapshot may replace the log from here on, see below
    Installed   2 u8 | marker u64              the snapshot of the record `marker` is in place, durably
    Commit      3 u8 | index u64               entries up to here were committed

The log below (`wal`) numbers the records consecutively, here called `seq`; entries have their Raft index. An entry
whose index is not above the last one replaces that one and all after it. A log file therefore only grows, and durable
records stay durable: nothing has to be lowered before a truncation.

The commit index is stored with the first entry written after it has moved. A node that has this entry therefore still
knows the commit index (`DESIGN.md` explains why that matters). If no entry comes, the commit index gets a record of its
own from time to time.

Measured (CPython 3.11, one core, 64 entries of 200 bytes, microseconds per entry):

    encode   msgspec 0.10-0.14, struct 0.11-0.14, msgpack 0.38-0.49      record, CRC and chain around it 0.62
    decode   msgspec 0.11, struct 0.6-0.8                    `DurableLog.save` in total, without the sync 1.0
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from consensus.disk.wal_format import NewerVersion, NotOurs
from consensus.messages import Entry, EntryKind, SnapshotMeta

# msgpack: arrays of four and of five items
_ENTRY_BYTE = 0x94
_NOTING_BYTE = 0x95

_MARKER: Final = struct.Struct("<BQQ")
_INSTALLED: Final = struct.Struct("<BQ")
_COMMIT: Final = struct.Struct("<BQ")
# never changed: they are on disks
_MARKER_BYTE = 1
_INSTALLED_BYTE = 2
_COMMIT_BYTE = 3


class Noting(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """An entry, and the commit index when it was written."""

    term: int
    index: int
    kind: EntryKind
    data: bytes
    commit: int

    @property
    def entry(self) -> Entry:
        """The entry alone."""
        return Entry(self.term, self.index, self.kind, self.data)


@dataclass(frozen=True, slots=True)
class Marker:
    """Announces a snapshot of everything up to `index`. It replaces the log once it is in place."""

    index: int
    term: int


@dataclass(frozen=True, slots=True)
class Installed:
    """Confirms that the snapshot of the record `marker` is in place and synced. Without it the log is damaged."""

    marker: int


@dataclass(frozen=True, slots=True)
class Commit:
    """Everything up to `index` was committed."""

    index: int


Record = Entry | Noting | Marker | Installed | Commit

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Entry).decode
_decode_noting: Final = msgspec.msgpack.Decoder(Noting).decode


def encode_entries(entries: Sequence[Entry], commit: int = 0) -> list[bytes]:
    """Return one record per entry. commit: stored with the first of them; 0 = none."""
    encode = _encode
    records = [encode(entry) for entry in entries]
    if commit:
        first = entries[0]
        records[0] = encode(Noting(first.term, first.index, first.kind, first.data, commit))
    return records


def encode_marker(meta: SnapshotMeta) -> bytes:
    """Return a Marker record."""
    return _MARKER.pack(_MARKER_BYTE, meta.index, meta.term)


def encode_installed(marker: int) -> bytes:
    """Return an Installed record."""
    return _INSTALLED.pack(_INSTALLED_BYTE, marker)


def encode_commit(index: int) -> bytes:
    """Return a Commit record."""
    return _COMMIT.pack(_COMMIT_BYTE, index)


def decode_record(data: bytes) -> Record:
    """Decode a record. Raises NotOurs, NewerVersion."""
    try:
        if data[0] == _ENTRY_BYTE:
            return _decode(data)
        if data[0] == _NOTING_BYTE:
            return _decode_noting(data)
        if data[0] == _MARKER_BYTE:
            return Marker(*_MARKER.unpack(data)[1:])
        if data[0] == _INSTALLED_BYTE:
            return Installed(*_INSTALLED.unpack(data)[1:])
        if data[0] == _COMMIT_BYTE:
            return Commit(*_COMMIT.unpack(data)[1:])
    except (msgspec.MsgspecError, struct.error) as error:
        raise NotOurs(f"invalid Raft log record: {error}") from error
    except IndexError as error:
        raise NotOurs("invalid Raft log record: no data") from error
    if data[0] < 0x20:
        raise NewerVersion(f"a record of kind {data[0]}")
    raise NotOurs(f"invalid Raft log record: it begins with {data[0]:#04x}")
