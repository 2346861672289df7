"""The files of a log's snapshots: the newest one, and one to fall back on. Each name contains the entry's index."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from consensus.disk import wal_format as form
from consensus.disk.filesystem import LogDisk
from consensus.disk.wal_scan import SnapshotReport, snapshot_name
from consensus.disk.wal_snapshot import seal

KEPT: Final = 2


class SnapshotFiles:
    """The sound snapshots in the directory of a log. Not thread-safe."""

    def __init__(self, disk: LogDisk, directory: Path, log_id: bytes, found: Iterable[SnapshotReport]) -> None:
        """found: the snapshots in the directory, in the order of their indexes. Damaged ones are ignored."""
        self._disk = disk
        self._directory = directory
        self._log_id = log_id
        self._snapshots = [snapshot for snapshot in found if snapshot.problem is None]

    @property
    def indexes(self) -> tuple[int, ...]:
        """The indexes of the snapshots, ascending."""
        return tuple(snapshot.index for snapshot in self._snapshots)

    @property
    def newest_index(self) -> int:
        """The index of the newest snapshot; 0 = there is none."""
        return self._snapshots[-1].index if self._snapshots else 0

    def save(self, index: int, chunks: Iterable[bytes]) -> None:
        """Store the state after entry `index` durably. Raises LogFull, LogFailed."""
        path = self._directory / snapshot_name(index)
        size = self._disk.publish(path, form.encode_snapshot(self._log_id, index, chunks))
        self._keep_newest(index, path, size - form.SNAPSHOT_HEADER_BYTES - form.SNAPSHOT_TRAILER_BYTES)

    def adopt(self, index: int, source: Path, size: int, checksum: int) -> None:
        """Rename a file with a state to be the snapshot of entry `index`. See `Wal.adopt_snapshot`."""
        path = self._directory / snapshot_name(index)
        seal(self._disk, source, form.encode_snapshot_header(self._log_id, index), size, checksum)
        self._disk.rename(source, path)
        self._disk.fsync_dir(self._directory)
        self._keep_newest(index, path, size)

    def _keep_newest(self, index: int, path: Path, size: int) -> None:
        older = [snapshot for snapshot in self._snapshots if snapshot.index < index]
        self._snapshots = [*older, SnapshotReport(path, index, size)][-KEPT:]
        kept = {snapshot.path.name for snapshot in self._snapshots}
        for name in self._disk.listdir(self._directory):
            if name.endswith(".snap") and name not in kept:
                self._disk.discard(self._directory / name)
        self._disk.fsync_dir(self._directory)
