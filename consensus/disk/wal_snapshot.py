"""The format of a snapshot's payload: its position in the log, the state, and a checksum.

    payload   version u32 | length u32 | meta, msgpack | state | crc u32 of the state

The log adds its own header and trailer (`wal_format`), which differ from node to node. Size and checksum of the state
are the same everywhere. The SNAPSHOT message carries them as its `data`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec
from crc32c import crc32c

from consensus.disk import wal_format as form
from consensus.disk.filesystem import Closeable, LogDisk
from consensus.errors import LogDamaged, LogTooNew
from consensus.messages import Snapshot, SnapshotMeta

_VERSION: Final = 1
_PREFIX: Final = struct.Struct("<II")
_CRC: Final = struct.Struct("<I")
_META_BYTES_MAX: Final = 1024 * 1024
CHUNK_BYTES: Final = 1024 * 1024


class SnapshotHead(msgspec.Struct, array_like=True, frozen=True):
    """A snapshot without its state. size: of the state, in bytes. checksum: its CRC-32C."""

    meta: SnapshotMeta
    size: int
    checksum: int

    @property
    def snapshot(self) -> Snapshot:
        """The snapshot for the core and for a SNAPSHOT message: `data` is size and checksum."""
        return Snapshot(self.meta, msgspec.msgpack.encode((self.size, self.checksum)))


def head_of(snapshot: Snapshot) -> SnapshotHead:
    """Return the head from a SNAPSHOT message's snapshot. Raises msgspec.MsgspecError for other data."""
    size, checksum = msgspec.msgpack.decode(snapshot.data, type=tuple[int, int])
    return SnapshotHead(snapshot.meta, size, checksum)


def encode_prefix(meta: SnapshotMeta) -> bytes:
    """Return the part before the state."""
    data = msgspec.msgpack.encode(meta)
    return _PREFIX.pack(_VERSION, len(data)) + data


def encode_suffix(checksum: int) -> bytes:
    """Return the part after the state."""
    return _CRC.pack(checksum)


def seal(disk: LogDisk, path: Path, header: bytes, size: int, checksum: int) -> None:
    """Complete a snapshot's file by its header and its trailer, durably.

    Raises LogDamaged if the payload does not match, LogFull, LogFailed.

    Args:
        disk: for reading and writing.
        path: the file.
        header: the header to write.
        size: of the payload, in bytes.
        checksum: CRC-32C of the payload.
    """
    end = len(header) + size
    with disk.opened(path, write=True) as file:
        whole = crc32c(header)
        payload = 0
        for at in range(len(header), end, CHUNK_BYTES):
            chunk = disk.pread(file, min(CHUNK_BYTES, end - at), at)
            whole = crc32c(chunk, whole)
            payload = crc32c(chunk, payload)
        if payload != checksum:
            raise LogDamaged(path, len(header), f"the data read back differs from the {size} bytes that were received")
        disk.pwrite(file, header, 0)
        disk.pwrite(file, form.encode_snapshot_trailer(size, whole), end)
        disk.fdatasync(file)


class Payload:
    """The payload of a snapshot, piece by piece, to be read once. `head` is valid after that."""

    def __init__(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        """Prepare the payload. chunks: the state."""
        self._chunks = chunks
        self.head = SnapshotHead(meta, 0, 0)

    def __iter__(self) -> Iterator[bytes]:
        """Yield the pieces."""
        yield encode_prefix(self.head.meta)
        size = checksum = 0
        for chunk in self._chunks:
            size = size + len(chunk)
            checksum = crc32c(chunk, checksum)
            yield chunk
        yield encode_suffix(checksum)
        self.head = SnapshotHead(self.head.meta, size, checksum)


class SnapshotReader(Closeable):
    """A snapshot to be read in pieces. It stays readable until `close`, even if a newer one replaces it.

    For use by one thread at a time.
    """

    def __init__(self, disk: LogDisk, path: Path) -> None:
        """Open the file of a snapshot that was found sound. Raises LogDamaged, LogTooNew, LogFailed."""
        self._disk = disk
        self._path = path
        self._file: int | None = disk.open(path, write=False)
        try:
            self.head, self._start = self._read_head(self._file)
        except BaseException:
            self.close()
            raise

    def _read_head(self, file: int) -> tuple[SnapshotHead, int]:
        at = form.SNAPSHOT_HEADER_BYTES
        end = self._disk.size(file) - form.SNAPSHOT_TRAILER_BYTES - _CRC.size
        if end < at + _PREFIX.size:
            raise LogDamaged(self._path, at, "the file is too short to be a Raft snapshot")
        version, length = _PREFIX.unpack(self._disk.pread(file, _PREFIX.size, at))
        if version > _VERSION:
            raise LogTooNew(
                f"{self._path}: format version {version} is newer than {_VERSION}. Start the version that wrote it."
            )
        start = at + _PREFIX.size + length
        if version == 0 or length > _META_BYTES_MAX or start > end:
            raise LogDamaged(self._path, at, "the file is not a Raft snapshot")
        try:
            meta = msgspec.msgpack.decode(self._disk.pread(file, length, at + _PREFIX.size), type=SnapshotMeta)
        except msgspec.MsgspecError as error:
            raise LogDamaged(self._path, at + _PREFIX.size, f"cannot read the snapshot header: {error}") from error
        (checksum,) = _CRC.unpack(self._disk.pread(file, _CRC.size, end))
        return SnapshotHead(meta, end - start, checksum), start

    def read(self, offset: int, length: int) -> bytes:
        """Return up to `length` bytes of the state at `offset`; fewer only at its end. Raises LogFailed, ValueError."""
        if self._file is None or not 0 <= offset <= self.head.size or length < 0:
            raise ValueError(f"{self._path}: cannot read {length} bytes at offset {offset} of {self.head.size}")
        return self._disk.pread(self._file, min(length, self.head.size - offset), self._start + offset)

    def chunks(self) -> Iterator[bytes]:
        """Yield the whole state. Raises LogDamaged after the last piece if it differs from what was stored."""
        checksum = 0
        for at in range(0, self.head.size, CHUNK_BYTES):
            chunk = self.read(at, CHUNK_BYTES)
            checksum = crc32c(chunk, checksum)
            yield chunk
        if checksum != self.head.checksum:
            raise LogDamaged(self._path, self._start, "the snapshot has changed since the log was opened")

    def close(self) -> None:
        """Close the file. Idempotent."""
        if self._file is not None:
            self._disk.close(self._file)
            self._file = None
