"""A node's log on disk: stores the content of each `Ready`, and restores it at the next start.

It consists of these parts, on top of `wal`, whose records are never replaced:

    identity    cluster, node, incarnation; written once (`wal_identity`)
    vote        term and vote; both slots synced before `save` returns (`vote_file`)
    records     entries; a truncation is an entry written again under a lower index (`wal_entries`)
    snapshots   own ones belong to the record of their entry, a leader's to a marker record (`wal_snapshot`)
    incoming    a leader's snapshot during its transfer (`wal_incoming`)

Order of writes, which the crash tests verify:

- Term and vote come before the entries of that term, so a vote that has gone back is detected at the next start.
  `ready` has the snapshot first. Here term and vote come before it as well, which only raises what the node has
  promised.
- A leader's snapshot takes three steps: a marker record, synced; the rename of the file, synced; a record that confirms
  the rename, synced. A marker alone has no effect. If the last record exists and the file does not, the log is damaged,
  not just older (P9).
- Log records covered by a snapshot are deleted after the snapshot's rename. Those after the older of two snapshots
  stay.
- The commit index is stored with the first entry written after it has moved. It is synced on its own only before a
  change of the members is applied.

Threads. A driver has a loop (the core, `storage`), a log thread, and a thread for slow work:

    loop    storage, trim. Changes storage only here, and only after the log thread's call has returned
    log     save, install_snapshot, compact, mark, mark_due_s, close
    slow    create_snapshot, receive, prepare
    any     identity, recovery, head, snapshot_meta, open_snapshot, read_snapshot, drop_incoming

    log:  save(hard_state, entries, commit)     then  loop: storage.hard_state = hard_state, storage.append(entries)
    log:  head = install_snapshot(meta, ...)    then  loop: storage.install_snapshot(head.snapshot)
    slow: head = create_snapshot(meta, chunks)  then  loop: storage.create_snapshot(head.meta.index,
                                                            head.meta.conf_state, head.snapshot.data), trim()
                                                then  log: compact()

After a restart, a node restores its state machine from `read_snapshot` and passes `storage` to the core, with
`snapshot_meta().index` as the applied index. The first node of a cluster begins with `install_snapshot` of an empty
state of entry 1, term 1, which names it as the voter.

After LogFailed every call except `close` is refused, because a failed fsync is never retried. After LogFull the call
has had no effect, except that `save` may have stored term and vote.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Lock
from typing import Final

from consensus.disk.filesystem import REAL, Closeable, FileSystem, LogDisk
from consensus.disk.vote_file import VoteFile
from consensus.disk.wal import MARK_INTERVAL_S, SEGMENT_BYTES, Recovery, Wal
from consensus.disk.wal_entries import encode_commit, encode_entries, encode_installed, encode_marker
from consensus.disk.wal_identity import Identity, check_directory, write_identity
from consensus.disk.wal_incoming import SYNC_BYTES, Incoming
from consensus.disk.wal_recovery import RaftLog, recover
from consensus.disk.wal_replay import Position, Positions
from consensus.disk.wal_scan import Survey, snapshot_name
from consensus.disk.wal_snapshot import Payload, SnapshotHead, SnapshotReader
from consensus.errors import (
    Compacted,
    LogClosed,
    LogFull,
    SnapshotTemporarilyUnavailable,
    Unavailable,
)
from consensus.messages import NO_LIMIT, Entry, HardState, SnapshotMeta
from consensus.storage import entry_bytes

TRAILING_BYTES: Final = 32 * 1024 * 1024  # entries below a snapshot that stay in memory for followers a little behind
TRAILING_ENTRIES: Final = 10_000
_NO_SNAPSHOT: Final = SnapshotHead(SnapshotMeta(), 0, 0)


class DurableLog(Closeable):
    """A node's log on disk, see the module's docstring. Open it with `DurableLog.open`."""

    def __init__(
        self,
        wal: Wal,
        directory: Path,
        identity: Identity,
        vote: VoteFile,
        incoming: Incoming,
        found: RaftLog,
        clock: Callable[[], float],
    ) -> None:
        """Use `DurableLog.open` instead."""
        self._wal = wal
        self._directory = directory
        self._vote = vote
        self._incoming = incoming
        self._clock = clock
        self._files = ExitStack()  # closed in `close`
        self._closed = False
        self._publishing = Lock()
        self._receiving = Lock()
        self._held = False  # a complete incoming snapshot waits to be installed or dropped
        self._owed: list[bytes] = []  # records that found the disk full; they are written before the next ones
        self.identity = identity
        self.recovery: Recovery = wal.recovery
        self._snapshot = (found.head or _NO_SNAPSHOT, found.seq)
        self._positions = found.log.positions
        self._commit = self._noted = found.log.commit
        self._noted_at = clock()
        self.storage = found.storage(vote.term, vote.vote)
        self.bytes_since_snapshot = sum(len(entry.data) for entry in found.log.entries)
        incoming.resume()
        if incoming.head is not None and incoming.head.meta.index <= self.head.meta.index:
            incoming.drop()

    @classmethod
    def open(
        cls,
        directory: Path,
        identity: Identity,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        incoming_sync_bytes: int = SYNC_BYTES,
        io: FileSystem = REAL,
        clock: Callable[[], float] = time.monotonic,
    ) -> DurableLog:
        """Open the log of `identity`. Creates the directory if it is missing. `recovery` reports any torn tail.

        Raises LogForeign, LogDamaged, LogTooNew, LogLocked, LogFull, LogFailed.

        Args:
            directory: the log's directory, used by one process at a time.
            identity: the node that the directory must belong to.
            segment_bytes: size of new segments.
            incoming_sync_bytes: how much of an arriving snapshot a crash may lose.
            io: the file system.
            clock: monotonic seconds.
        """
        term: int | None = None  # None = the directory is new
        raft: RaftLog | None = None

        def check(disk: LogDisk, found: Survey) -> None:
            nonlocal term, raft
            term = check_directory(disk, directory, identity, found)
            raft = recover(disk, directory, found.segments, found.snapshots, term or 0)

        with ExitStack() as files:
            wal = Wal.open(directory, segment_bytes=segment_bytes, io=io, clock=clock, check=check)
            files.callback(wal.close)
            vote = (VoteFile.create if term is None else VoteFile.open)(wal.disk, directory, wal.log_id)
            files.callback(vote.close)
            if term is None:
                write_identity(wal.disk, directory, wal.log_id, identity)
            incoming = Incoming(wal.disk, directory, wal.log_id, incoming_sync_bytes)
            files.callback(incoming.close)
            assert raft is not None
            log = cls(wal, directory, identity, vote, incoming, raft, clock)
            log._files = files.pop_all()
        return log

    # -- any thread ----------------------------------------------------------------------------------------------------

    @property
    def head(self) -> SnapshotHead:
        """The newest snapshot; index 0 if there is none."""
        return self._snapshot[0]

    def snapshot_meta(self) -> SnapshotMeta:
        """Return the position of the newest snapshot; index 0 if there is none."""
        return self._snapshot[0].meta

    def open_snapshot(self) -> SnapshotReader:
        """Open the newest snapshot, to be read in pieces and closed. It stays readable if a newer one replaces it.

        Raises SnapshotTemporarilyUnavailable if there is none, LogFailed.
        """
        self._check_open()
        head, seq = self._snapshot
        if head.meta.index == 0:
            raise SnapshotTemporarilyUnavailable("there is no snapshot yet")
        return SnapshotReader(self._wal.disk, self._directory / snapshot_name(seq))

    def read_snapshot(self) -> Iterator[bytes]:
        """Yield the state in the newest snapshot, piece by piece; nothing if there is none.

        Raises LogFailed, and LogDamaged after the last piece if the state differs from what was stored.
        """
        if self.head.meta.index:
            with self.open_snapshot() as reader:
                yield from reader.chunks()

    # -- the log thread ------------------------------------------------------------------------------------------------

    def save(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        commit: int,
        *,
        must_sync: bool = True,
        with_commit: bool = False,
    ) -> None:
        """Store the content of a Ready: term and vote, then entries, with one fdatasync for all entries.

        Raises LogFull: no entry was stored, but term and vote may have been; the call may be repeated. LogFailed:
        nothing that depends on the call may be sent. Compacted, Unavailable, ValueError for requests that the core
        never makes; nothing was written.

        Args:
            hard_state: None = unchanged.
            entries: consecutive, from the log's end + 1 or below. They replace the entries that they overlap.
            commit: the core's commit index.
            must_sync: from the Ready; False leaves the entries to a later sync.
            with_commit: write the commit index on its own (`Ready.changes_members`).
        """
        self._check_open()
        if entries:
            self._check_entries(entries, max(self._vote.term, hard_state.term if hard_state else 0))
        if hard_state is not None:
            self._vote.save(hard_state.term, hard_state.vote)
        commit = max(self._commit, commit)
        if entries:
            self._append(entries, commit)
        self._commit = commit
        if with_commit:
            self._note_commit()
        if must_sync:
            self._wal.sync()

    def _check_entries(self, entries: Sequence[Entry], term: int) -> None:
        first, last = entries[0].index, entries[-1]
        if first > self._positions.last + 1:
            raise Unavailable(f"entry {first} would leave a gap: the log ends at {self._positions.last}")
        if first <= self.head.meta.index:
            raise Compacted(f"entry {first} is covered by snapshot {self.head.meta.index}")
        if first <= self._commit:
            raise ValueError(f"entry {first} would replace a committed one (committed: {self._commit})")
        if last.term > term:
            raise ValueError(f"entry {last.index} has term {last.term}, but the node has term {term}")
        if [entry.index for entry in entries] != list(range(first, first + len(entries))):
            raise ValueError(f"entries {first} to {last.index} are not consecutive")

    def _append(self, entries: Sequence[Entry], commit: int) -> None:
        moved = commit > self._noted
        records = encode_entries(entries, commit if moved else 0)
        last = self._wal.append([*self._owed, *records] if self._owed else records)
        self._owed = []
        self._positions.extend(entries, last - len(entries) + 1)
        if moved:
            self._noted_at = self._clock()
            self._noted = commit

    def install_snapshot(
        self, meta: SnapshotMeta, hard_state: HardState | None = None, chunks: Iterable[bytes] | None = None
    ) -> SnapshotHead:
        """Replace the whole log by a leader's snapshot, durably. Returns the head for `storage.install_snapshot`.

        Raises Unavailable if the snapshot has not arrived completely, Compacted if there is a newer one, ValueError for
        a term above the node's, LogFull (the log is unchanged, and the call may be repeated), LogDamaged, LogFailed.

        Args:
            meta: from the Ready.
            hard_state: from the Ready; stored first.
            chunks: the state; None = the snapshot received by `receive`, which is renamed, not copied.
        """
        self._check_open()
        with self._publishing, self._receiving:
            done = meta == self.head.meta and self._positions.last == meta.index
            if not done:
                self._check_install(meta, hard_state, received=chunks is None)
            if hard_state is not None:
                self._vote.save(hard_state.term, hard_state.vote)
            if done:
                return self.head  # repeated call, because a later step found the disk full
            marker = self._wal.append([*self._owed, encode_marker(meta)])
            self._owed = []
            self._wal.sync()
            head = self._adopt(marker) if chunks is None else self._write_snapshot(marker, meta, chunks)
            self._positions = Positions(Position(meta.index, marker, meta.term))
            self._commit = max(self._commit, meta.index)
            self._confirm(marker)
            with suppress(LogFull):  # nothing is lost if segments stay: the next compaction deletes them
                self._wal.compact(marker)
        return head

    def _check_install(self, meta: SnapshotMeta, hard_state: HardState | None, *, received: bool) -> None:
        if meta.index <= self.head.meta.index:
            raise Compacted(f"snapshot {meta.index} is not newer than snapshot {self.head.meta.index}")
        term = max(self._vote.term, hard_state.term if hard_state else 0)
        if meta.term > term:
            raise ValueError(f"the snapshot has term {meta.term}, but the node has term {term}")
        incoming = self._incoming
        if received and not (incoming.whole and incoming.head is not None and incoming.head.meta == meta):
            raise Unavailable(f"snapshot {meta.index} is still incomplete")

    def _adopt(self, marker: int) -> SnapshotHead:
        incoming = self._incoming
        assert incoming.head is not None
        self._wal.adopt_snapshot(marker, incoming.path, incoming.payload_bytes, incoming.payload_checksum)
        self._snapshot = (incoming.head, marker)
        incoming.drop()
        self._held = False
        return self.head

    def _write_snapshot(self, seq: int, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotHead:
        payload = Payload(meta, chunks)
        self._wal.save_snapshot(seq, payload)
        self._snapshot = (payload.head, seq)
        return payload.head

    def _confirm(self, marker: int) -> None:
        """Record that the snapshot of `marker` is in place. If the disk is full, the record is written later."""
        record = encode_installed(marker)
        try:
            self._wal.append([record])
        except LogFull:
            self._owed = [record]
        else:
            self._wal.sync()

    def compact(self) -> None:
        """Delete the part of the log on disk that the older of the two snapshots covers. Raises LogFailed."""
        self._check_open()
        if self._wal.snapshots:
            self._wal.compact(self._wal.snapshots[0])
            self._positions.compact(self.head.meta.index)

    @property
    def mark_due_s(self) -> float | None:
        """Seconds until `mark` should be called if no `save` comes first; None = nothing to record."""
        due_s = self._wal.mark_due_s
        if self._commit > self._noted:
            hint_s = max(0.0, self._noted_at + MARK_INTERVAL_S - self._clock())
            due_s = hint_s if due_s is None else min(due_s, hint_s)
        return due_s

    def mark(self) -> None:
        """Record on disk up to where the log is durable and committed. Call it when it is due. Raises LogFailed."""
        self._check_open()
        with suppress(LogFull):  # here it is only a hint, and is repeated later
            self._note_commit()
        self._wal.mark()

    def _note_commit(self) -> None:
        commit = min(self._commit, self._positions.last)
        if commit > self._noted:
            self._noted_at = self._clock()
            self._wal.append([encode_commit(commit)])
            self._noted = commit

    def close(self) -> None:
        """Store the remaining state and release the directory. Idempotent. Raises LogFailed."""
        if self._closed:
            return
        self._closed = True
        with self._files:
            if not self._wal.disk.failed:
                with suppress(LogFull):
                    self._note_commit()
                self._wal.sync()

    # -- the thread for slow work --------------------------------------------------------------------------------------

    def create_snapshot(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotHead:
        """Store the state after entry `meta.index`, which must have been applied. Deletes nothing; see `compact`.

        chunks: the state, read piece by piece. Returns the head for `storage.create_snapshot`.

        Raises Compacted if there is a newer one, Unavailable for an entry that is not durable, ValueError if the term
        is not the entry's, LogFull (existing snapshots stay), LogFailed, and any error of `chunks`.
        """
        self._check_open()
        with self._publishing:
            if meta.index <= self.head.meta.index:
                raise Compacted(f"snapshot {meta.index} is not newer than snapshot {self.head.meta.index}")
            place = self._positions.find(meta.index)
            if place.term != meta.term:
                raise ValueError(f"snapshot {meta.index} has term {meta.term}, but its entry has term {place.term}")
            if place.seq > self._wal.durable_index:
                raise Unavailable(f"entry {meta.index} is not durable yet")
            return self._write_snapshot(place.seq, meta, chunks)

    def receive(self, head: SnapshotHead, offset: int, data: bytes) -> int:
        """Store a piece of a leader's snapshot. Returns the number of bytes stored: the offset of the next piece.

        A piece that does not begin there is ignored, so an empty piece can be used to get the offset. When the result
        is head.size, the snapshot is complete, durable and verified. Then `install_snapshot` or `drop_incoming` must
        follow; until then pieces of other snapshots get 0.

        Raises SnapshotMismatch, after which the transfer restarts, LogFull (nothing of the call was stored), LogFailed.

        Args:
            head: the same for each piece; another one starts a new transfer.
            offset: of `data` in the state.
            data: the piece.
        """
        self._check_open()
        with self._receiving:
            if self._held and head != self._incoming.head:
                return 0
            received = self._incoming.receive(head, offset, data)
            self._held = self._incoming.whole
            return received

    def drop_incoming(self) -> None:
        """Drop an incoming snapshot, complete or not, because the core did not want it. Raises LogFailed."""
        self._check_open()
        with self._receiving:
            self._incoming.drop()
            self._held = False

    @property
    def room_bytes(self) -> int:
        """See `Wal.room_bytes`; may be read from any thread."""
        return self._wal.room_bytes

    @property
    def spare_ready(self) -> bool:
        """See `Wal.spare_ready`; may be read from any thread."""
        return self._wal.spare_ready

    def prepare(self) -> bool:
        """Create the next segment, so that `save` does not wait until it is filled with zeros. See `Wal.prepare`."""
        self._check_open()
        return self._wal.prepare()

    # -- the loop's thread ---------------------------------------------------------------------------------------------

    def trim(self, trailing_bytes: int = TRAILING_BYTES, trailing_entries: int = TRAILING_ENTRIES) -> int:
        """Drop entries covered by the newest snapshot from `storage`. Returns storage.first_index().

        The last ones stay, for followers a little behind: at most trailing_bytes (`entry_bytes`) and trailing_entries.
        """
        storage = self.storage
        first = storage.first_index()
        try:
            newest = storage.snapshot().meta.index
        except SnapshotTemporarilyUnavailable:
            return first
        low = max(first, newest - trailing_entries + 1)
        size = 0
        keep = newest + 1
        if low <= newest:
            for entry in reversed(storage.entries(low, newest + 1, NO_LIMIT)):
                size += entry_bytes(entry)
                if size > trailing_bytes:
                    break
                keep = entry.index
        if keep > first:
            storage.compact(keep - 1)
        return storage.first_index()

    # -- helpers -------------------------------------------------------------------------------------------------------

    def _check_open(self) -> None:
        if self._closed:
            raise LogClosed(f"{self._directory}: the log is closed")
        self._wal.disk.check()
