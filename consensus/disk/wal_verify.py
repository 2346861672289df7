"""The verification of a log's directory, for operators. Reads only, and needs no lock.

It makes the same checks as opening the log, and continues with the next file after damage. While an agent uses the
directory, its current write may look like a torn tail, and a file may vanish while it is read.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from consensus.disk.filesystem import REAL, FileSystem, LogDisk
from consensus.disk.vote_file import VOTE_MAGIC, VOTE_NAME, decode_vote, newest_slot
from consensus.disk.wal_entries import decode_record
from consensus.disk.wal_format import NewerVersion, NotOurs
from consensus.disk.wal_identity import IDENTITY_NAME, Identity, find_identity, refuse_used
from consensus.disk.wal_recovery import RaftLog, recover
from consensus.disk.wal_scan import MARK_NAME, Inspection, inspect, read_mark, read_records, survey
from consensus.disk.wal_snapshot import SnapshotHead, SnapshotReader
from consensus.errors import LogDamaged, LogError


@dataclass(slots=True)
class Report:
    """A report on a directory.

    Attributes:
        files: as found, see Inspection.
        errors: all problems; empty = sound.
        plain: the records are not those of a Raft log; then the fields below have no meaning.
        vote: (term, vote).
        heads: of the sound snapshots, by their record.
        log: the Raft log; None if it cannot be built.
    """

    files: Inspection
    errors: list[LogError]
    plain: bool = False
    identity: Identity | None = None
    vote: tuple[int, int] | None = None
    heads: dict[int, SnapshotHead] = field(default_factory=dict)
    log: RaftLog | None = None

    @property
    def torn(self) -> tuple[Path, int, int] | None:
        """(file, offset, bytes) of a torn tail, which the next start cuts off; None = there is none or it is damage."""
        if self.files.torn_bytes == 0 or self.files.segments[-1].witness is not None:
            return None
        return self.files.segments[-1].path, self.files.segments[-1].end, self.files.torn_bytes


def verify(directory: Path, *, io: FileSystem = REAL) -> Report:
    """Read and check everything in `directory`. Raises FileNotFoundError; LogFailed if it cannot even be listed."""
    names = LogDisk(io).listdir(directory)
    files = inspect(directory, io=io)
    report = Report(files, list(files.errors))
    if files.durable_index is None:
        return report  # without the mark, the log that the other files belong to is unknown
    if VOTE_NAME not in names and IDENTITY_NAME not in names:
        with _noting(report):
            report.plain = _is_plain(LogDisk(io), directory, files)
        return report
    with _noting(report):
        report.identity = find_identity(LogDisk(io), directory, names)
        if report.identity is None:
            refuse_used(LogDisk(io), directory, names, survey(LogDisk(io), directory))
    if VOTE_NAME in names:
        with _noting(report):
            log_id = read_mark(LogDisk(io), directory / MARK_NAME).log_id
            report.vote = decode_vote(newest_slot(LogDisk(io), directory / VOTE_NAME, VOTE_MAGIC, log_id)[1])
    for snapshot in files.snapshots:
        if snapshot.problem is None:
            with _noting(report), SnapshotReader(LogDisk(io), snapshot.path) as reader:
                report.heads[snapshot.index] = reader.head
    if report.vote is not None and not report.errors:
        with _noting(report):
            report.log = recover(LogDisk(io), directory, files.segments, files.snapshots, report.vote[0])
    return report


def _is_plain(disk: LogDisk, directory: Path, files: Inspection) -> bool:
    """Return whether the records belong to another program. Raises LogDamaged if they are those of a Raft log."""
    first = next(read_records(disk, files.segments), None)
    try:
        if first is not None:
            decode_record(first[1])
        elif files.snapshots:
            SnapshotReader(disk, files.snapshots[0].path).close()
        else:
            return False  # the log is empty
    except NotOurs, NewerVersion, LogDamaged:
        return True
    raise LogDamaged(directory / IDENTITY_NAME, 0, "a Raft log exists, but the identity and vote files are missing")


@contextmanager
def _noting(report: Report) -> Iterator[None]:
    try:
        yield
    except LogError as error:
        if str(error) not in map(str, report.errors):
            report.errors.append(error)
