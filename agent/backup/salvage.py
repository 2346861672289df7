"""Recovery of a cluster from one remaining log, when a majority of its voters is lost for good.

The snapshot and the complete log of a stopped agent become the state of a new generation (`restore.py`). Its only agent
lives in the same directory under a new id. Everything acknowledged that is on this disk is kept, and so are the ends of
attempts that this agent's journal has since recorded. What other agents acknowledged without this one is lost.

On disk: new parts are created in `recovering/`, which is renamed to `recovered/` when it is complete. Until then, and
until the old log is moved, nothing has changed, and `recover` starts from the beginning if called again. Then the parts
are moved to their places. No agent starts before all are there, because the identities of the parts differ. If called
again, `recover` continues. The old parts are kept in `before-generation-N/`.
"""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.backup import snapshot
from agent.backup.restore import (
    MAKING,
    ROWS,
    NewCluster,
    RecoveryError,
    found_log,
    new_identity,
    next_generation,
    settle_history,
)
from agent.cluster import ephemeral_dir
from agent.replication.history_writer import rows_of
from agent.runtable import codec
from agent.runtable.apply import apply
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import TableImage
from agent.runtable.table import Table
from agent.store import data_dir as intact
from agent.store.blob_references import blob_references
from agent.store.blobs import BlobStore
from agent.store.errors import BlobDamaged, BlobMissing
from agent.store.history.history import START, History, HistoryRow
from agent.store.identity import FILE as IDENTITY
from agent.store.identity import Identity, load_identity
from agent.store.journal import Journal, JournalEntry
from agent.util.files import sync_directory
from agent.worker.attempt import EndNote, Intent, LocalAttempt
from consensus.disk.filesystem import REAL, LogDisk
from consensus.disk.wal_scan import LOCK_NAME, snapshot_name
from consensus.disk.wal_snapshot import SnapshotReader
from consensus.disk.wal_verify import Report, verify
from consensus.messages import EntryKind

MADE: Final = "recovered"
ENDED: Final = "ended.db"  # runs for the history, in that directory


@dataclass(frozen=True, slots=True)
class Survivor:
    """The content of a stopped agent's directory.

    Attributes:
        table: the run table with all entries of the log applied.
        term, index: of the last entry of its log.
        committed: the index up to which entries are known to be committed.
        runs: runs that ended by entries after the log's snapshot.
        lacking: blobs that the table references and that are not here.
    """

    identity: Identity
    table: Table
    term: int
    vote_term: int
    index: int
    committed: int
    runs: list[HistoryRow]
    lacking: list[str]

    @property
    def other_agents(self) -> list[Agent]:
        """The other agents, which are given up."""
        return [agent for agent in self.table.rows.agents.values() if agent.id != self.identity.agent]

    @property
    def open_attempts(self) -> Counter[str]:
        """The number of open attempts per agent. They are lost now."""
        return Counter({agent: len(keys) for agent, keys in self.table.assigned.items() if keys})


def inspect(data_dir: Path) -> Survivor:
    """Return the content of a stopped agent's directory, without changes. Raises RecoveryError, LogError."""
    if is_unfinished(data_dir):
        raise RecoveryError(f"{data_dir}: a recovery was interrupted here; run it again with --confirm to continue")
    if not (data_dir / IDENTITY).is_file() or not (data_dir / intact.LOG).is_dir():
        raise RecoveryError(f"{data_dir} is not an agent's data directory: the identity file or Raft log is missing")
    if (data_dir / ephemeral_dir.MARKER).exists():
        raise RecoveryError(
            f"{data_dir}: an ephemeral agent stores no jobs or history; recover from a durable agent, "
            "or restore a snapshot"
        )
    identity = load_identity(data_dir)
    report = _verified(data_dir / intact.LOG)
    if not identity.cluster or report.log is None or report.log.head is None or report.vote is None:
        raise RecoveryError(f"{data_dir} contains no cluster state yet, so there is nothing to recover")
    table, runs = _replayed(data_dir, report)
    if identity.agent not in table.rows.agents:
        raise RecoveryError(
            f"{data_dir}: the cluster state does not list {identity.agent}, which had just joined or was removed"
        )
    entries = report.log.log.entries
    meta = report.log.head.meta
    last_term = entries[-1].term if entries else meta.term
    return Survivor(
        identity,
        table,
        last_term,
        report.vote[0],
        table.rows.index,
        report.log.log.commit,
        runs,
        sorted(_missing_blobs(data_dir / "blobs", table.rows)),
    )


def _replayed(data_dir: Path, report: Report) -> tuple[Table, list[HistoryRow]]:
    """Return the table after the last entry, and the runs that ended on the way.

    The entries include everything that was acknowledged. Those that were not do no harm.
    """
    assert report.log is not None
    with SnapshotReader(LogDisk(REAL), data_dir / intact.LOG / snapshot_name(report.log.seq)) as reader:
        try:
            table = Table.load(reader.chunks())
        except msgspec.DecodeError as error:
            raise RecoveryError(f"{data_dir}: cannot read the cluster state: {error}") from error
    runs: list[HistoryRow] = []
    for entry in report.log.log.entries:
        table.rows.index = entry.index
        if entry.kind == EntryKind.NORMAL and entry.data:
            runs += rows_of(entry.index, apply(table, entry.index, entry.data).finished)
    return table, runs


def _missing_blobs(root: Path, rows: TableImage) -> set[str]:
    """Return missing and damaged blobs that the table references. Those that other blobs reference are not read."""
    lacking: set[str] = set()
    with closing(BlobStore(root)) as blobs:
        for kind, digest in snapshot.named_by_rows(rows):
            try:
                lacking |= {name for name in blob_references(kind, blobs.get(digest)) if not blobs.has(name)}
            except BlobMissing, BlobDamaged, ValueError:  # a name that no blob can have must not stop a recovery
                lacking.add(digest)
    return lacking


def is_unfinished(data_dir: Path) -> bool:
    """Whether a recovery has begun to replace the old parts and must be continued."""
    staged = data_dir / MADE
    return staged.is_dir() and not ((staged / intact.LOG).exists() and (data_dir / intact.LOG).exists())


def recover(data_dir: Path, now_ms: int) -> NewCluster:
    """Turn the content of a directory into the state of a new generation. If it was interrupted, call it again.

    now_ms: milliseconds since the epoch. Raises RecoveryError, LogError (LogLocked while an agent runs there),
    StoreError, OSError.
    """
    for _step in steps(data_dir, now_ms):
        pass
    table, _runs = _replayed(data_dir, _verified(data_dir / intact.LOG))
    return NewCluster(load_identity(data_dir), table, sorted(_missing_blobs(data_dir / "blobs", table.rows)))


def steps(data_dir: Path, now_ms: int) -> Generator[None]:
    """Do what `recover` does, and yield after each change on disk. A crash at any of these points loses nothing."""
    with _alone(data_dir):
        if not is_unfinished(data_dir):
            yield from _make(data_dir, inspect(data_dir), now_ms)
        yield from _put_in_place(data_dir)


@contextmanager
def _alone(data_dir: Path) -> Iterator[None]:
    """Lock the log, so that no agent and no other recovery uses it."""
    at = next((path for path in (data_dir / intact.LOG, data_dir / MADE / intact.LOG) if path.is_dir()), None)
    if at is None:
        raise RecoveryError(f"{data_dir} contains no Raft log")
    disk = LogDisk(REAL)
    lock = disk.lock(at / LOCK_NAME)
    try:
        yield
    finally:
        disk.close(lock)


def _make(data_dir: Path, survivor: Survivor, now_ms: int) -> Generator[None]:
    """Create all new parts beside the old ones."""
    staging = data_dir / MAKING
    for leftover in (staging, data_dir / MADE):
        if leftover.exists():
            shutil.rmtree(leftover)
    table = survivor.table
    own = survivor.table.rows.agents[survivor.identity.agent]
    reported = _apply_outcomes(table, survivor.identity.agent, _journaled(data_dir), now_ms)
    finished = [*survivor.runs, *reported, *next_generation(table, now_ms)]
    identity = new_identity(staging, table)
    # Its watchdog accepts only leases of a higher epoch than before.
    table.rows.agents[identity.agent] = msgspec.structs.replace(
        own,
        id=identity.agent,
        node=identity.node,
        epoch=own.epoch + 1,
        slots=0,
        lost=False,
        lost_at_ms=None,
        draining=False,
    )
    with closing(History.open(staging / ENDED)) as history:
        history.append(finished)
    found_log(staging, identity, table, max(survivor.term, survivor.vote_term) + 1)
    sync_directory(staging)
    yield
    staging.rename(data_dir / MADE)
    sync_directory(data_dir)
    yield


def _journaled(data_dir: Path) -> list[JournalEntry]:
    """Return this agent's ended attempts, in the order in which they ended."""
    with closing(Journal(data_dir / intact.DATABASES[1])) as journal:
        return sorted(
            (entry for entry in journal.entries() if entry.payload and entry.outcome), key=lambda entry: entry.seq
        )


def _apply_outcomes(table: Table, agent: str, ended: list[JournalEntry], now_ms: int) -> list[HistoryRow]:
    """Apply the ends of this agent's attempts that the table does not have yet, so that they do not count as lost.

    Returns the runs that this has ended.
    """
    finished: list[HistoryRow] = []
    for entry in ended:
        intent = msgspec.msgpack.decode(entry.payload or b"", type=Intent)
        note = msgspec.msgpack.decode(entry.outcome or b"", type=EndNote)
        attempt = LocalAttempt(entry.name, intent.run_id, intent.instance, intent.number, intent.epoch, intent.executor)
        command = attempt.end_command(max(now_ms, table.rows.time_ms), agent, entry.seq, note)
        index = table.rows.index + 1
        finished += rows_of(index, apply(table, index, codec.encode(command)).finished)
    return finished


def _put_in_place(data_dir: Path) -> Generator[None]:
    """Move the new parts to their places. It can be restarted at any point."""
    staged = data_dir / MADE
    log = next(path for path in (staged / intact.LOG, data_dir / intact.LOG) if path.is_dir())
    table, _runs = _replayed(log.parent, _verified(log))
    backup = data_dir / f"before-generation-{table.rows.generation}"
    backup.mkdir(exist_ok=True, mode=0o700)
    for name in (intact.LOG, intact.PROMISES, IDENTITY):
        if (staged / name).exists():
            if (data_dir / name).exists():
                (data_dir / name).rename(backup / name)
                sync_directory(backup)
                sync_directory(data_dir)
                yield
            (staged / name).rename(data_dir / name)
            sync_directory(data_dir)
            yield
    with (
        closing(History.open(staged / ENDED)) as new,
        closing(History.open(data_dir / intact.DATABASES[0])) as history,
    ):
        position = START
        while rows := new.after(*position, ROWS):
            history.append(rows)
            position = rows[-1].position
        yield
        settle_history(history, (), table.rows.index)
    yield
    shutil.rmtree(staged)
    sync_directory(data_dir)


def _verified(log: Path) -> Report:
    report = verify(log)
    if report.errors:
        raise RecoveryError(f"{report.errors[0]}; see `prime wal verify {log}`")
    return report
