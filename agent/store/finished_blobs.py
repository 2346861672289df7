"""An index of the blobs that finished runs reference, so that a sweep reads only runs that are new to it.

A finished run never changes, and the history is pruned from its beginning. So the index has, for each blob, the newest
log index that references it. Blobs whose log index is before the history's beginning have expired.

The index is the file `named.db`, and a restarted agent continues it. An index that does not
belong to its history, as after restoring an older copy, would let referenced blobs be removed. It is begun anew then,
as is a damaged one, or one of another format.
"""

from __future__ import annotations

import random
import sqlite3
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from agent.store.blobs import PREFIXES, BlobStore
from agent.store.errors import BlobError
from agent.store.history.file import checkpoint, transaction
from agent.store.history.history import START, History, HistoryRow, Position
from agent.store.packs.pack_file import Row, is_damage, marks

FILE: Final = "named.db"
FORMAT: Final = 1
BATCH: Final = 500
AGAIN: Final = 1000  # finished runs whose blobs each sweep checks again, as a disk may have changed them
READ_MAX: Final = 50_000  # runs in one read, which takes some seconds
UNSETTLED_MAX: Final = 50_000  # incomplete roots in memory: an agent that has just joined lacks millions
COMPARED: Final = 50_000  # names that each sweep compares with the disk, if none is missing
ENTRY_BYTES: Final = 110  # what a blob takes in this index
_END: Final[Position] = (2**62, 0)
_SCHEMA: Final = (
    "CREATE TABLE named (digest BLOB PRIMARY KEY, log_index INTEGER, size INTEGER) WITHOUT ROWID",
    "CREATE INDEX by_index ON named (log_index)",
    "CREATE TABLE state (size INTEGER, progress BLOB)",
    "INSERT INTO state VALUES (0, NULL)",
    "CREATE TRIGGER added AFTER INSERT ON named BEGIN UPDATE state SET size = size + new.size; END",
    "CREATE TRIGGER changed AFTER UPDATE ON named BEGIN UPDATE state SET size = size + new.size - old.size; END",
    "CREATE TRIGGER removed AFTER DELETE ON named BEGIN UPDATE state SET size = size - old.size; END",
    f"PRAGMA user_version = {FORMAT}",
)

Root = tuple[str, str]  # kind and digest of a blob that the table or the history references directly
Resolve = Callable[[Root], tuple[Collection[str], bool]]
"""Reads a root. Returns the digests that it references, and whether they are known and present."""


class _Progress(msgspec.Struct, array_like=True, frozen=True):
    """How far the index is complete, and the state of the history then. run_id: of the run at `last`."""

    complete: Position
    pruned: Position
    last: Position
    run_id: str


class FinishedBlobs:
    """The set of blobs that the history references, as of the last `read`. Not thread-safe.

    Every method raises BlobError, and some HistoryError.

    Attributes:
        behind: whether the last `read` has left runs unread. The set is incomplete then.
    """

    def __init__(self, history: History, blobs: BlobStore, roots_of: Callable[[HistoryRow], Iterable[Root]]) -> None:
        """Open or create the index. roots_of: returns the blobs that a finished run references directly."""
        self._history = history
        self._blobs = blobs
        self._roots_of = roots_of
        self.behind = False
        self._path = blobs.root / FILE
        self._unsettled: dict[Root, int] = {}
        self._checked = START  # how far this round has checked runs again
        self._begin = 0  # the first log index of the history
        self._prefix = random.randrange(len(PREFIXES))  # noqa: S311 - so that restarts leave none out for ever
        with self._errors():
            self._open()
            complete = self._continues_at()
            if complete is None:
                self.close()
                self._delete()
                self._open()
        self._unread: list[tuple[Position, Position]] = [(complete or START, _END)]

    def _open(self) -> None:
        self._path.touch(0o600)
        self._sql = sql = sqlite3.connect(self._path, isolation_level=None, check_same_thread=False)
        weakref.finalize(self, sql.close)  # a thread may still use it when the agent stops
        sql.execute("PRAGMA journal_mode = WAL")
        sql.execute("PRAGMA synchronous = NORMAL")
        if not sql.execute("PRAGMA user_version").fetchone()[0]:
            with transaction(sql):
                for statement in _SCHEMA:
                    sql.execute(statement)

    def _continues_at(self) -> Position | None:
        """Return the position up to which the file is complete. None: the file is of no use."""
        if self._sql.execute("PRAGMA user_version").fetchone()[0] != FORMAT:
            return None
        (stored,) = self._sql.execute("SELECT progress FROM state").fetchone()
        if stored is None:
            return START
        try:
            progress = msgspec.msgpack.decode(stored, type=_Progress)
        except msgspec.DecodeError, UnicodeDecodeError, TypeError:
            return None
        pruned = self._history.pruned()
        is_same = progress.last <= pruned or self._run_at(progress.last) == progress.run_id
        return progress.complete if is_same and progress.pruned <= pruned else None

    def _run_at(self, position: Position) -> str:
        rows = self._history.after(position[0], position[1] - 1, 1)
        return rows[0].run_id if rows and rows[0].position == position else ""

    def _delete(self) -> None:
        for suffix in ("-wal", "-shm", ""):
            Path(f"{self._path}{suffix}").unlink(missing_ok=True)

    def close(self) -> None:
        """Close the file."""
        self._sql.close()

    def discard(self) -> None:
        """Close and delete the index, because runs have left the middle of the history."""
        self.close()
        with self._errors():
            self._delete()

    def read(self, resolve: Resolve, unavailable: int = 0) -> None:
        """Read new runs of the history, and those whose references were incomplete.

        A read is bounded, so it can leave the index `behind` (P12). unavailable: how many roots could not be fetched.
        They do not count for that bound.
        """
        history = self._history
        pruned = history.pruned()
        last = history.last()
        gaps = history.missing  # after `last`, so that any later gap is behind it
        self._begin = pruned[0]
        self._unsettled = {root: index for root, index in self._unsettled.items() if index >= self._begin}
        self._take(((index, root) for root, index in list(self._unsettled.items())), resolve)
        rest = self._read_unread(last, resolve, UNSETTLED_MAX + unavailable)
        rows = history.after(*self._checked, AGAIN)
        self._take(self._named_by(rows), resolve)
        self._checked = rows[-1].position if rows else START
        self.behind = bool(rest)
        self._unread = sorted({*rest, *((gap.after, gap.to) for gap in gaps), (last, _END)})  # others fill the gaps
        complete = min([*(after for after, _to in self._unread), *((index, -1) for index in self._unsettled.values())])
        progress = _Progress(complete, pruned, last, self._run_at(last))
        with self._errors():
            self._sql.execute("UPDATE state SET progress = ?", (msgspec.msgpack.encode(progress),))
            checkpoint(self._sql)

    def _read_unread(self, last: Position, resolve: Resolve, unsettled_max: int) -> list[tuple[Position, Position]]:
        """Read the unread runs up to `last`, as far as the bounds allow. Returns the ranges that are left."""
        rest = []
        count = 0
        for after, to in self._unread:
            at = after
            for rows in self._rows(after, min(to, last)):
                if count >= READ_MAX or len(self._unsettled) >= unsettled_max:
                    rest.append((at, min(to, last)))
                    break
                self._take(self._named_by(rows), resolve)
                at = rows[-1].position
                count = count + len(rows)
        return rest

    def __contains__(self, digest: object) -> bool:
        """Whether a finished run references this blob."""
        query = "SELECT 1 FROM named WHERE digest = ? AND log_index >= ?"
        return bool(self._query(query, bytes.fromhex(str(digest)), self._begin))

    def expired(self) -> list[str]:
        """Return some of the blobs that only pruned runs have referenced."""
        rows = self._query("SELECT digest FROM named WHERE log_index < ? LIMIT ?", self._begin, BATCH)
        return [digest.hex() for (digest,) in rows]

    def forget(self, digests: Collection[str]) -> None:
        """Drop blobs that `expired` has returned."""
        names = [bytes.fromhex(digest) for digest in digests]
        self._query(f"DELETE FROM named WHERE digest IN ({marks(names)})", *names)  # noqa: S608 - placeholders

    def compare(self) -> tuple[set[str], set[str]]:
        """Compare the next part of the names with the disk. Returns the missing blobs, and those without a reference.

        A part is larger while blobs are missing. A small store is compared completely.
        """
        absent = set[str]()
        unnamed = set[str]()
        left = COMPARED
        for _ in PREFIXES:
            prefix = PREFIXES[self._prefix]
            self._prefix = (self._prefix + 1) % len(PREFIXES)
            first = bytes.fromhex(prefix)
            ((text,),) = self._query(
                "SELECT lower(group_concat(hex(digest), ' ')) FROM named "
                "WHERE digest BETWEEN ? AND ? AND +log_index >= ?",
                *(first, first + b"\xff" * 32, self._begin),
            )
            named = set((text or "").split())
            there = set(self._blobs.names(prefix))
            absent |= named - there
            unnamed |= there - named
            left -= len(there) if named <= there else 0
            if left <= 0 or len(absent) > COMPARED:
                break
        return absent, unnamed

    def bytes_from(self, others: Collection[str]) -> Callable[[int], int]:
        """Return `blob_bytes` for `History.prune`. others: blobs that stay without the history, and do not count."""
        ((size,),) = self._query("SELECT size FROM state")
        names = [bytes.fromhex(digest) for digest in others]
        for at in range(0, len(names), BATCH):
            part = names[at : at + BATCH]
            size -= int(self._query(f"SELECT total(size) FROM named WHERE digest IN ({marks(part)})", *part)[0][0])  # noqa: S608 - placeholders
        begin = 0

        def left(index: int) -> int:
            nonlocal size, begin
            rows = self._query("SELECT digest, size FROM named WHERE log_index >= ? AND log_index < ?", begin, index)
            size = size - sum(one for digest, one in rows if digest.hex() not in others)
            begin = index
            return int(size)

        return left

    def _rows(self, after: Position, to: Position) -> Iterator[list[HistoryRow]]:
        """Yield the finished runs between two positions, in batches."""
        while after < to:
            rows = [row for row in self._history.after(*after, BATCH) if row.position <= to]
            if not rows:
                return
            yield rows
            after = rows[-1].position

    def _named_by(self, rows: Iterable[HistoryRow]) -> Iterator[tuple[int, Root]]:
        return ((row.index, root) for row in rows for root in self._roots_of(row))

    def _take(self, roots: Iterable[tuple[int, Root]], resolve: Resolve) -> None:
        """Add the references of these roots. roots: each with the log index that references it."""
        newest: dict[str, int] = {}
        for index, root in roots:
            names, is_settled = resolve(root)
            for digest in (root[1], *names):
                newest[digest] = max(index, newest.get(digest, 0))
            if is_settled:
                self._unsettled.pop(root, None)
            else:
                self._unsettled[root] = max(index, self._unsettled.get(root, 0))
        rows = [
            (bytes.fromhex(digest), index, (self._blobs.size(digest) or 0) + ENTRY_BYTES)
            for digest, index in newest.items()
        ]
        with self._errors(), transaction(self._sql):
            self._sql.executemany(
                "INSERT INTO named VALUES (?, ?, ?) "
                "ON CONFLICT DO UPDATE SET log_index = max(log_index, excluded.log_index), size = excluded.size",
                rows,
            )

    def _query(self, query: str, *values: object) -> list[Row]:
        with self._errors():
            return self._sql.execute(query, values).fetchall()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            if is_damage(error):
                self.close()
                self._delete()
            raise BlobError(f"blob reference index: {error}; check the disk and its free space") from error
