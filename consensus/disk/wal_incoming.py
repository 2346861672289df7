"""A leader's snapshot during its transfer: a growing file, and the record of how much of it is durable.

    incoming            room for the log's header, then the payload (`wal_snapshot`) received so far
    incoming.progress   two slots (`vote_file`): the snapshot's head, bytes of state that are synced, their CRC-32C

After a restart the transfer continues after the synced bytes. Later bytes may be torn and are written again. Before a
complete snapshot can be installed, its checksum is verified. It is verified again when the file is renamed to a
snapshot.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
from crc32c import crc32c

from consensus.disk import wal_format as form
from consensus.disk.filesystem import LogDisk
from consensus.disk.vote_file import SlotFile
from consensus.disk.wal_snapshot import CHUNK_BYTES, SnapshotHead, encode_prefix, encode_suffix
from consensus.errors import LogDamaged, SnapshotMismatch

INCOMING_NAME: Final = "incoming"
PROGRESS_NAME: Final = "incoming.progress"
PROGRESS_MAGIC: Final = b"prime.in"
SYNC_BYTES: Final = 8 * 1024 * 1024


class _Progress(msgspec.Struct, array_like=True, frozen=True):
    head: SnapshotHead
    synced: int  # bytes of state
    checksum: int  # of these


class Incoming:
    """At most one incoming snapshot. For use by one thread at a time."""

    def __init__(self, disk: LogDisk, directory: Path, log_id: bytes, sync_bytes: int = SYNC_BYTES) -> None:
        """Begin without a snapshot. sync_bytes: how much a restart may have to request again."""
        self._disk = disk
        self._directory = directory
        self._log_id = log_id
        self._sync_bytes = sync_bytes
        self.path = directory / INCOMING_NAME
        self.head: SnapshotHead | None = None
        self.received = 0  # bytes of state, without a gap
        self._checksum = 0  # of these
        self._payload_checksum = 0  # of these and the part before them
        self._synced = 0
        self.whole = False  # complete, durable, and with the announced checksum
        self._file: int | None = None
        self._progress: SlotFile | None = None

    @property
    def payload_bytes(self) -> int:
        """The size of a complete payload: the state, and the parts before and after it."""
        assert self.head is not None
        return len(encode_prefix(self.head.meta)) + self.head.size + len(encode_suffix(0))

    @property
    def payload_checksum(self) -> int:
        """The CRC-32C of a complete payload as received. `Wal.adopt_snapshot` compares the file with it."""
        return crc32c(encode_suffix(self._checksum), self._payload_checksum)

    # -- receiving -----------------------------------------------------------------------------------------------------

    def receive(self, head: SnapshotHead, offset: int, data: bytes) -> int:
        """Store a piece of the state. Returns the number of bytes without a gap: the offset of the next piece.

        A piece that does not begin there is ignored. Another head starts a new transfer. A complete snapshot is
        durable. Raises SnapshotMismatch, after which nothing is stored, LogFull (nothing of the call was stored),
        LogFailed.
        """
        if head != self.head:
            self._begin(head)
        if offset == self.received and not self.whole and (data or head.size == 0):
            self._write(head, data)
        return self.received

    def _write(self, head: SnapshotHead, data: bytes) -> None:
        if self.received + len(data) > head.size:
            self.drop()
            raise SnapshotMismatch(f"the snapshot is larger than the announced {head.size} bytes")
        assert self._file is not None
        self._disk.pwrite(self._file, data, self._start + self.received)
        if self.received + len(data) == head.size:
            self._complete(self._file, data)
            return
        self._take(data)
        if self.received - self._synced >= self._sync_bytes:
            self._sync(self._file)

    def _take(self, data: bytes) -> None:
        self._checksum = crc32c(data, self._checksum)
        self._payload_checksum = crc32c(data, self._payload_checksum)
        self.received += len(data)

    @property
    def _start(self) -> int:
        assert self.head is not None
        return form.SNAPSHOT_HEADER_BYTES + len(encode_prefix(self.head.meta))

    def _begin(self, head: SnapshotHead) -> None:
        self.drop()
        prefix = encode_prefix(head.meta)
        size = (
            form.SNAPSHOT_HEADER_BYTES + len(prefix) + head.size + len(encode_suffix(0)) + form.SNAPSHOT_TRAILER_BYTES
        )
        self._file = self._disk.open(self.path, create=True)
        try:
            self._disk.fallocate(self._file, size)  # fails now if the disk has no room for it
            self._disk.pwrite(self._file, bytes(form.SNAPSHOT_HEADER_BYTES) + prefix, 0)
            self._progress = SlotFile.create(
                self._disk, self._directory / PROGRESS_NAME, PROGRESS_MAGIC, self._log_id, _encoded(head, 0, 0)
            )
        except BaseException:
            if not self._disk.failed:
                self.drop()
            raise
        self._payload_checksum = crc32c(prefix)
        self.head = head

    def _complete(self, file: int, data: bytes) -> None:
        """Handle the last piece, which is in the file. It counts once the part after it is stored too."""
        assert self.head is not None
        checksum = crc32c(data, self._checksum)
        if checksum != self.head.checksum:
            problem = f"the snapshot at entry {self.head.meta.index} does not match its announced checksum"
            self.drop()
            raise SnapshotMismatch(problem)
        self._disk.pwrite(file, encode_suffix(checksum), self._start + self.head.size)
        self._take(data)
        self._sync(file)

    def _sync(self, file: int) -> None:
        assert self.head is not None
        assert self._progress is not None
        self._disk.fdatasync(file)
        self._progress.write(_encoded(self.head, self.received, self._checksum))
        self._synced = self.received
        self.whole = self.received == self.head.size

    # -- after a restart -----------------------------------------------------------------------------------------------

    def resume(self) -> None:
        """Continue an interrupted transfer, if its files are sound; otherwise drop it.

        Raises LogTooNew, LogFailed.
        """
        try:
            self._progress = SlotFile.open(self._disk, self._directory / PROGRESS_NAME, PROGRESS_MAGIC, self._log_id)
            self._file = self._disk.open(self.path)
            progress = msgspec.msgpack.decode(self._progress.value, type=_Progress)
        except FileNotFoundError, LogDamaged, msgspec.MsgspecError:
            # A crash may leave one file without the other. Nothing here was acknowledged as stored.
            self.drop()
            return
        if progress.synced == 0:
            self.drop()
            return
        self.head = progress.head
        self._checksum, self._payload_checksum = self._read_state(self._file, progress.synced)
        self.received = self._synced = progress.synced
        self.whole = self.received == progress.head.size
        if self._checksum != progress.checksum:
            self.drop()

    def _read_state(self, file: int, size: int) -> tuple[int, int]:
        """Return the CRC-32C of the first `size` bytes of the state in the file, and of the payload up to there."""
        assert self.head is not None
        state = 0
        payload = crc32c(encode_prefix(self.head.meta))
        for at in range(0, size, CHUNK_BYTES):
            chunk = self._disk.pread(file, min(CHUNK_BYTES, size - at), self._start + at)
            state = crc32c(chunk, state)
            payload = crc32c(chunk, payload)
        return state, payload

    # -- the end -------------------------------------------------------------------------------------------------------

    def drop(self) -> None:
        """Drop the snapshot, and delete its files if they still have these names. Raises LogFailed."""
        self.close()
        self.head = None
        self.received = self._checksum = self._payload_checksum = self._synced = 0
        self.whole = False
        for path in (self._directory / PROGRESS_NAME, self.path):
            self._disk.discard(path)  # it may have been installed, or a crash came between the two

    def close(self) -> None:
        """Close the files; `resume` opens them again."""
        if self._file is not None:
            self._disk.close(self._file)
        if self._progress is not None:
            self._progress.close()
        self._file = self._progress = None


def _encoded(head: SnapshotHead, synced: int, checksum: int) -> bytes:
    return msgspec.msgpack.encode(_Progress(head, synced, checksum))
