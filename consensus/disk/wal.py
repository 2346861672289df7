"""The write-ahead log: chained records with checksums in preallocated segments, one fdatasync per batch, and snapshots.

**Segments are filled with zeros in advance.** Overwriting an existing file changes no metadata, which makes fdatasync
twice as fast as appending.

**A durable mark** records up to where the log is durable. The last records before a crash may be torn, and are cut off.
Without the mark, damage to the last *durable* records would look the same, and they would be cut off silently (P9).

Order of writes, which the crash tests verify:

- Append, then sync. Only records that `sync` has returned may be acknowledged (P1).
- A segment is renamed to its final name after the previous one is synced. Only the last segment can have a torn tail.
- The mark is written after the sync that it records, at most `MARK_INTERVAL_S` later.
- A snapshot is renamed after its bytes are synced. The log that it covers is deleted after the rename is synced, the
  oldest segment first, and each deletion is synced before the next.
- Opening writes the tail after the mark again. The previous process may have failed in fsync, after which the kernel
  returns bytes that never reached the disk.

One case remains: damage to records synced less than `MARK_INTERVAL_S` before a crash looks like a torn write.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.disk import wal_format as form
from consensus.disk.filesystem import REAL, Closeable, FileSystem, LogDisk
from consensus.disk.snapshot_files import SnapshotFiles
from consensus.disk.wal_scan import (
    LOCK_NAME,
    MARK_NAME,
    MARK_SLOT_BYTES,
    SPARE_NAME,
    Inspection,
    SegmentReport,
    SnapshotReport,
    Survey,
    inspect,
    survey,
)
from consensus.errors import LogClosed, LogFailed

__all__ = ["MARK_INTERVAL_S", "SEGMENT_BYTES", "Inspection", "Recovery", "Wal", "inspect"]

SEGMENT_BYTES: Final = 64 * 1024 * 1024
MARK_INTERVAL_S: Final = 0.1
APPEND_BYTES_MAX: Final = 256 * 1024 * 1024
_SLICE_BYTES: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Recovery:
    """What opening the log found and did, for the agent's log. A tail of torn_bytes at torn_offset was cut off."""

    torn_path: Path | None = None
    torn_offset: int = 0
    torn_bytes: int = 0
    damaged_snapshots: tuple[SnapshotReport, ...] = ()


@dataclass(slots=True)
class _Segment:
    path: Path
    first: int
    last: int
    end: int
    chain: int  # CRC of the last record
    size: int


class Wal(Closeable):
    """The log of one agent, with entries numbered from 1.

    `append`, `sync`, `mark`, `compact` and `close` belong to one thread. Another thread may call `prepare` and
    `save_snapshot` at the same time. After `LogFailed` every call except `close` is refused.
    """

    def __init__(
        self, disk: LogDisk, directory: Path, lock: int, segment_bytes: int, clock: Callable[[], float]
    ) -> None:
        """Use `Wal.open` instead."""
        self._disk = disk
        self._directory = directory
        self._files = [lock]  # closed in `close`
        self._segment_bytes = segment_bytes
        self._clock = clock
        self._closed = False
        self._spare_lock = threading.Lock()
        self._snapshot_lock = threading.Lock()
        self._mark_lock = threading.Lock()
        self._spare_bytes = 0  # size of the next segment, if it is known to be ready
        self._segments: list[_Segment] = []
        self.recovery = Recovery()

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        io: FileSystem = REAL,
        clock: Callable[[], float] = time.monotonic,
        check: Callable[[LogDisk, Survey], None] | None = None,
    ) -> Wal:
        """Open the log in `directory`, created if missing. `recovery` reports a torn tail.

        Raises LogDamaged, LogTooNew, LogLocked, LogFull, LogFailed.

        Args:
            directory: the log's directory, used by one process at a time.
            segment_bytes: size of new segments.
            io: the file system.
            clock: monotonic seconds.
            check: called with the directory's content before anything is changed. Its errors are passed on.
        """
        if segment_bytes <= form.SEGMENT_HEADER_BYTES:
            raise ValueError(f"segment_bytes must be more than {form.SEGMENT_HEADER_BYTES}, not {segment_bytes}")
        disk = LogDisk(io)
        disk.make_directory(directory)
        wal = cls(disk, directory, disk.lock(directory / LOCK_NAME), segment_bytes, clock)
        try:
            wal._recover(check)
        except BaseException:
            wal._release()
            raise
        return wal

    # -- recovery ------------------------------------------------------------------------------------------------------

    def _recover(self, check: Callable[[LogDisk, Survey], None] | None) -> None:
        found = survey(self._disk, self._directory)
        if check is not None:
            check(self._disk, found)
        for path in found.temporary:
            self._disk.unlink(path)
        self._mark = found.mark or self._create_mark()
        self._mark_file = self._keep_open(self._directory / MARK_NAME)
        self._marked_at = self._clock()
        self._salt = form.salt_of(self._mark.log_id)
        self._snapshots = SnapshotFiles(self._disk, self._directory, self._mark.log_id, found.snapshots)
        self._segments = [
            _Segment(
                segment.path, segment.first_index, segment.last_index, segment.end, segment.chain_after, segment.size
            )
            for segment in found.segments
        ]
        # A process killed before its directory sync leaves names that a power failure could still remove.
        self._disk.fsync_dir(self._directory)
        self._last = self._durable = 0
        if self._segments:
            self._settle(found.segments[-1])
        else:
            self._begin_segment(0)
        damaged = tuple(snapshot for snapshot in found.snapshots if snapshot.problem is not None)
        torn = found.segments[-1] if found.segments and found.segments[-1].nonzero_end > self._active.end else None
        self.recovery = Recovery(
            torn_path=torn.path if torn else None,
            torn_offset=torn.end if torn else 0,
            torn_bytes=torn.nonzero_end - torn.end if torn else 0,
            damaged_snapshots=damaged,
        )

    def _create_mark(self) -> form.Mark:
        mark = form.Mark(self._disk.random(form.LOG_ID_BYTES), 1, 0)
        path = self._directory / MARK_NAME
        self._disk.publish(path, [bytes(MARK_SLOT_BYTES), form.encode_mark(mark).ljust(MARK_SLOT_BYTES, b"\0")])
        return mark

    def _settle(self, tail: SegmentReport) -> None:
        """Write the last segment's records after the mark again, and zeros over a torn tail. Sync, and read back."""
        self._file = self._keep_open(tail.path)
        length = tail.nonzero_end - tail.durable_end
        if length > 0:
            kept = self._disk.pread(self._file, tail.end - tail.durable_end, tail.durable_end)
            settled = kept.ljust(length, b"\0")
            self._disk.pwrite(self._file, settled, tail.durable_end)
            self._disk.fdatasync(self._file)
            if self._disk.pread(self._file, length, tail.durable_end) != settled:
                raise LogFailed(f"{tail.path}: the data read back differs from what was written at {tail.durable_end}.")
        self._last = self._durable = tail.last_index
        if self._durable > self._mark.index:
            self.mark()

    # -- state ---------------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        """The index of the oldest entry; `last_index` + 1 if there is none."""
        return self._segments[0].first

    @property
    def last_index(self) -> int:
        """The index of the newest entry appended; 0 = there never was one."""
        return self._last

    @property
    def durable_index(self) -> int:
        """The index of the newest entry that `sync` made durable. Only entries up to here may be acknowledged."""
        return self._durable

    @property
    def log_id(self) -> bytes:
        """16 random bytes that identify the log, created with its directory."""
        return self._mark.log_id

    @property
    def disk(self) -> LogDisk:
        """The disk, for other files in the log's directory. If one of them fails, the log fails too, and vice versa."""
        return self._disk

    @property
    def snapshots(self) -> tuple[int, ...]:
        """The indexes of the sound snapshots, ascending. `compact(snapshots[0])` keeps the older one usable."""
        return self._snapshots.indexes

    @property
    def _active(self) -> _Segment:
        return self._segments[-1]

    # -- appending -----------------------------------------------------------------------------------------------------

    def append(self, records: Sequence[bytes]) -> int:
        """Append entries, all of them or none. They are durable only after a later `sync` has returned.

        Returns the index of the last entry. Raises LogFull (nothing was appended, and the log stays usable), LogFailed,
        ValueError for a record of more than 64 MiB or a batch of more than 256 MiB.
        """
        self._check_open()
        size = sum(form.record_bytes(len(record)) for record in records)
        if size > APPEND_BYTES_MAX or any(len(record) > form.RECORD_BYTES_MAX for record in records):
            raise ValueError(
                f"a batch of {size} bytes is too large: at most {APPEND_BYTES_MAX}, {form.RECORD_BYTES_MAX} per record"
            )
        if not records:
            return self._last
        if self._active.end + size > self._active.size:
            self._roll(size)
        segment = self._active
        data, chain = form.encode_records(records, self._last + 1, segment.chain, self._durable, self._salt)
        # If the disk is full, a part of this may remain after the tail. The next append overwrites it, or the next
        # start cuts it off, because no record claims that this part was durable.
        self._disk.pwrite(self._file, data, segment.end)
        segment.end += size
        segment.chain = chain
        self._last += len(records)
        segment.last = self._last
        return self._last

    def sync(self) -> int:
        """Make all appended entries durable, with one fdatasync. Returns `durable_index`. Raises LogFailed."""
        self._check_open()
        if self._last > self._durable:
            self._disk.fdatasync(self._file)
            self._durable = self._last
        if self.mark_due_s == 0.0:
            self.mark()
        return self._durable

    @property
    def mark_due_s(self) -> float | None:
        """Seconds until `mark` should be called if no `sync` comes first; None = nothing to mark."""
        if self._durable <= self._mark.index:
            return None
        return max(0.0, self._marked_at + MARK_INTERVAL_S - self._clock())

    def mark(self) -> None:
        """Record on disk up to where the log is durable. `sync` does so when it is due; call this if none comes."""
        self._check_open()
        with self._mark_lock:
            if self._durable > self._mark.index:
                mark = form.Mark(self._mark.log_id, self._mark.sequence + 1, self._durable)
                slot = mark.sequence % 2 * MARK_SLOT_BYTES
                # The file's blocks are allocated, so a full disk cannot be the cause. And `sync` must not report
                # LogFull.
                self._disk.pwrite(self._mark_file, form.encode_mark(mark), slot, fatal=True)
                self._disk.fdatasync(self._mark_file)
                self._mark = mark
            self._marked_at = self._clock()

    def prepare(self) -> bool:
        """Create the next segment, so that `append` does not wait for it. Takes as long as writing its zeros.

        Returns True if it had to be created. Raises LogFull, LogFailed. It also serves as a reserve on a nearly full
        disk.
        """
        self._check_open()
        with self._spare_lock:
            return self._prepare(self._segment_bytes)

    def _prepare(self, size: int) -> bool:
        path = self._directory / SPARE_NAME
        # Usually it is missing, because the last one has become a segment.
        with suppress(FileNotFoundError), self._disk.opened(path) as file:
            size_bytes = self._disk.size(file)
            if size_bytes >= size:
                self._spare_bytes = size_bytes
                return False
        whole, rest = divmod(size, _SLICE_BYTES)
        self._disk.publish(path, (bytes(length) for length in [_SLICE_BYTES] * whole + [rest] if length), reserve=size)
        self._spare_bytes = size
        return True

    @property
    def room_bytes(self) -> int:
        """Bytes that can be appended without new disk space: the rest of this segment, and the next one if ready."""
        return self._active.size - self._active.end + max(0, self._spare_bytes - form.SEGMENT_HEADER_BYTES)

    @property
    def spare_ready(self) -> bool:
        """True if the next segment is ready; `prepare` creates it."""
        return self._spare_bytes > 0

    def _roll(self, need: int) -> None:
        self.sync()
        old = self._file
        self._begin_segment(need)
        self._files.remove(old)
        self._disk.close(old)

    def _begin_segment(self, need: int) -> None:
        """Write the header of the spare segment and rename it. All records before it are synced."""
        spare = self._directory / SPARE_NAME
        first = self._last + 1
        chain = self._active.chain if self._segments else self._salt
        header = form.encode_segment_header(form.SegmentHeader(self._mark.log_id, first, chain))
        with self._spare_lock:
            self._prepare(max(self._segment_bytes, form.SEGMENT_HEADER_BYTES + need))
            file = self._disk.open(spare)
            try:
                size = self._disk.size(file)
                self._disk.pwrite(file, header, 0)
                self._disk.fdatasync(file)
                path = self._directory / f"{first:016x}.wal"
                self._disk.rename(spare, path)
                self._spare_bytes = 0
                self._disk.fsync_dir(self._directory)
            except BaseException:
                self._disk.close(file)
                raise
        self._files.append(file)
        self._file = file
        if self._segments and self._active.path == path:
            self._segments.pop()  # it was empty and too small for the batch: the new one has replaced its file
        self._segments.append(_Segment(path, first, first - 1, len(header), chain, size))

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def save_snapshot(self, index: int, data: bytes | bytearray | memoryview | Iterable[bytes]) -> None:
        """Store the state after entry `index`, durably. Keeps the newest two, and deletes nothing of the log.

        data: the state's bytes, at once or in chunks. Raises ValueError for an index that is not durable or older than
        the newest snapshot, LogFull (existing snapshots stay), LogFailed.
        """
        self._check_open()
        with self._snapshot_lock:
            self._check_snapshot_index(index)
            self._snapshots.save(index, [bytes(data)] if isinstance(data, bytes | bytearray | memoryview) else data)

    def adopt_snapshot(self, index: int, source: Path, size: int, checksum: int) -> None:
        """Store a snapshot like `save_snapshot`, from a file in this directory, which is renamed, not copied.

        Raises as `save_snapshot`, and LogDamaged if the file's content does not match; the file then keeps its name.

        Args:
            index: the entry after which the state was taken.
            source: the file, with SNAPSHOT_HEADER_BYTES of room before the state.
            size: of the state, in bytes.
            checksum: its CRC-32C.
        """
        self._check_open()
        with self._snapshot_lock:
            self._check_snapshot_index(index)
            self._snapshots.adopt(index, source, size, checksum)

    def _check_snapshot_index(self, index: int) -> None:
        """Raise ValueError for an index that cannot have a snapshot, and mark that entry as durable."""
        least = max(self._snapshots.newest_index, 1)
        if not least <= index <= self._durable:
            raise ValueError(f"the snapshot index must be between {least} and {self._durable}, not {index}")
        if index > self._mark.index:
            self.mark()

    def compact(self, index: int) -> int:
        """Delete segments whose entries are all at or below `index` and the newest durable snapshot.

        Returns `first_index`. To be able to fall back on the older snapshot, pass `snapshots[0]`.
        """
        self._check_open()
        covered = min(index, self._snapshots.newest_index)
        while len(self._segments) > 1 and self._segments[0].last <= covered:
            self._disk.unlink(self._segments[0].path)
            # One at a time: otherwise a crash could delete a later one and keep this one, which leaves a gap in the
            # log.
            self._disk.fsync_dir(self._directory)
            self._segments = self._segments[1:]
        return self.first_index

    # -- helpers -------------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Write the mark and release the directory. Entries that were not synced may be lost. Idempotent."""
        if self._closed:
            return
        try:
            if not self._disk.failed:
                self.mark()
        finally:
            self._release()

    def _release(self) -> None:
        self._closed = True
        while self._files:
            self._disk.close(self._files.pop())

    def _check_open(self) -> None:
        if self._closed:
            raise LogClosed(f"{self._directory}: the log is closed")
        self._disk.check()

    def _keep_open(self, path: Path) -> int:
        file = self._disk.open(path)
        self._files.append(file)
        return file
