"""The recovery of a node's Raft log from the records and the newest snapshot of its directory.

Errors have the file and the offset.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from consensus.disk.filesystem import LogDisk
from consensus.disk.vote_file import VOTE_NAME
from consensus.disk.wal_replay import Position, Replayed, ReplayError, replay
from consensus.disk.wal_scan import SegmentReport, SnapshotReport, place_of, read_records, snapshot_name
from consensus.disk.wal_snapshot import SnapshotHead, SnapshotReader
from consensus.errors import LogDamaged, LogError, LogTooNew
from consensus.messages import HardState, Snapshot
from consensus.storage import MemoryStorage


@dataclass(frozen=True, slots=True)
class RaftLog:
    """The Raft log of a directory. seq: the record that the newest snapshot, `head`, belongs to."""

    head: SnapshotHead | None
    seq: int
    log: Replayed

    def storage(self, term: int, vote: int) -> MemoryStorage:
        """Return the same log in memory, for the core."""
        snapshot = self.head.snapshot if self.head is not None else Snapshot()
        storage = MemoryStorage(snapshot, HardState(term, vote, self.log.commit))
        storage.append(self.log.entries)
        return storage


def recover(
    disk: LogDisk,
    directory: Path,
    segments: Sequence[SegmentReport],
    snapshots: Sequence[SnapshotReport],
    term: int,
) -> RaftLog:
    """Build the Raft log. Changes nothing. Raises LogDamaged, LogTooNew, LogFailed.

    Args:
        disk: for reading.
        directory: the log's directory.
        segments: as found, valid except for a torn tail.
        snapshots: as found.
        term: from the vote file.
    """
    newest = max((snapshot.index for snapshot in snapshots if snapshot.problem is None), default=0)
    damaged = {snapshot.index for snapshot in snapshots if snapshot.problem is not None}
    head = None
    place = Position(0, 0, 0)
    if newest:
        with SnapshotReader(disk, directory / snapshot_name(newest)) as reader:
            head = reader.head
        place = Position(head.meta.index, newest, head.meta.term)
    try:
        log = replay(read_records(disk, segments, newest + 1), place, damaged)
    except ReplayError as error:
        raise _placed(disk, directory, error) from error
    last_term = log.entries[-1].term if log.entries else place.term
    if last_term > term:
        problem = f"the vote file is stale: it has term {term}, but the last log entry has term {last_term}"
        raise LogDamaged(directory / VOTE_NAME, 0, problem)
    return RaftLog(head, newest, log)


def _placed(disk: LogDisk, directory: Path, error: ReplayError) -> LogError:
    """Return the error with its file and offset."""
    if error.snapshot:
        return LogDamaged(directory / snapshot_name(error.seq), 0, error.problem)
    path, offset = place_of(disk, directory, error.seq)
    if error.too_new:
        return LogTooNew(f"{path}: byte {offset}: {error.problem}, which a later release wrote. Use that release.")
    return LogDamaged(path, offset, error.problem)
