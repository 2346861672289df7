"""The param index's SQLite file: the keys of each record in the history, and the records of each key."""

from __future__ import annotations

import sqlite3
import struct
import zlib
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from agent.store.history.file import transaction
from agent.store.history.rows import Position

FORMAT: Final = 2
_WAL_BYTES: Final = 4 * 1024**2  # that stay allocated after a large transaction

# SQLite does not detect a flipped bit in a value, which would hide a run. So triggers keep a sum over all rows (P9).
_SUMMANDS: Final = {
    "entry": "({0}.key + 3 * {0}.created_at_ms + 8191 * {0}.log_index + 131 * {0}.ordinal) % 2147483647",
    "record": "(8191 * {0}.log_index + 131 * {0}.ordinal + 1) % 2147483647",
}
# That sum is too slow to check in each search. So each key has another for each period, of about 17 minutes.
_PERIOD_BITS: Final = 20
_SHARE: Final = "coalesce((3 * {0}.created_at_ms + 8191 * {0}.log_index + 131 * {0}.ordinal) % 2147483647 + 1, 0)"
_PERIOD: Final = f"{{0}}.created_at_ms >> {_PERIOD_BITS}"
_OF_OLD: Final = f"key = old.key AND period = {_PERIOD.format('old')}"
_SCHEMA: Final = (
    """CREATE TABLE record (log_index INTEGER, ordinal INTEGER, run_id TEXT, created_at_ms INTEGER, keys BLOB,
        lacks_bundle INTEGER, PRIMARY KEY (log_index, ordinal)) WITHOUT ROWID""",
    """CREATE TABLE entry (key INTEGER, created_at_ms INTEGER, log_index INTEGER, ordinal INTEGER,
        PRIMARY KEY (key, created_at_ms, log_index, ordinal)) WITHOUT ROWID""",
    "CREATE TABLE subtotal (key INTEGER, period INTEGER, total INTEGER, PRIMARY KEY (key, period)) WITHOUT ROWID",
    f"""CREATE TRIGGER subtotal_new AFTER INSERT ON entry BEGIN
        INSERT INTO subtotal VALUES (new.key, {_PERIOD.format("new")}, {_SHARE.format("new")})
        ON CONFLICT (key, period) DO UPDATE SET total = total + excluded.total; END""",  # noqa: S608 - constants only
    f"""CREATE TRIGGER subtotal_old AFTER DELETE ON entry BEGIN
        UPDATE subtotal SET total = total - ({_SHARE.format("old")}) WHERE {_OF_OLD};
        DELETE FROM subtotal WHERE {_OF_OLD} AND total = 0; END""",  # noqa: S608 - constants only
    "CREATE TABLE state (total INTEGER, timezones TEXT, timezones_crc INTEGER)",
    "INSERT INTO state VALUES (0, '', 0)",
    *(
        f"CREATE TRIGGER {table}_{row} AFTER {event} ON {table} "  # noqa: S608 - constants only
        f"BEGIN UPDATE state SET total = total {sign} {summand.format(row)}; END"
        for table, summand in _SUMMANDS.items()
        for event, sign, row in (("INSERT", "+", "new"), ("DELETE", "-", "old"))
    ),
    f"PRAGMA user_version = {FORMAT}",
)


class IndexedRun(NamedTuple):
    """One record of the history. lacks_bundle: its params are unknown, so it must be indexed again later."""

    position: Position
    run_id: str
    created_at_ms: int
    keys: Collection[int]
    lacks_bundle: bool = False


class Candidates(NamedTuple):
    """The records with some keys, among the runs that were created since a time."""

    since_ms: int
    positions: list[Position]


class IndexFile:
    """An open index file. Not thread-safe. Every method raises sqlite3.Error, and creating it also OSError.

    Attributes:
        timezones: all those that the indexed datetime params have had.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file. Call `verify` before using it."""
        path.touch(0o600)
        path.chmod(0o600)  # the hash of a secret can be guessed (P8)
        self.timezones = frozenset[str]()
        self._sql = sqlite3.connect(path, isolation_level=None, check_same_thread=False)

    def verify(self) -> bool:
        """Read the whole file, and return whether it is intact and has this release's format."""
        sql = self._sql
        sql.execute("PRAGMA page_size = 1024")  # keys are hashes, so nearly every new entry rewrites a page
        sql.execute("PRAGMA journal_mode = WAL")
        sql.execute("PRAGMA synchronous = NORMAL")
        sql.execute(f"PRAGMA journal_size_limit = {_WAL_BYTES}")
        if not sql.execute("PRAGMA user_version").fetchone()[0]:
            with transaction(sql):
                for statement in _SCHEMA:
                    sql.execute(statement)
        if sql.execute("PRAGMA user_version").fetchone()[0] != FORMAT:
            return False
        total = 0
        for table, summand in _SUMMANDS.items():
            total += sql.execute(f"SELECT sum({summand.format(table)}) FROM {table}").fetchone()[0] or 0  # noqa: S608 - constants only
        state = sql.execute("SELECT total, timezones, timezones_crc FROM state").fetchall()
        timezones = str(state[0][1]) if state else ""
        self.timezones = frozenset(timezones.split())
        return state == [(total, timezones, zlib.crc32(timezones.encode()))]

    def close(self) -> None:
        """Close the file."""
        self._sql.close()

    def newest(self) -> tuple[Position, str] | None:
        """Return the position and the run ID of the last record, if there is one."""
        query = "SELECT log_index, ordinal, run_id FROM record ORDER BY log_index DESC, ordinal DESC LIMIT 1"
        row = self._sql.execute(query).fetchone()
        return None if row is None else ((row[0], row[1]), row[2])

    def records_after(self, position: Position, limit: int) -> dict[Position, bool]:
        """Return the next records' positions in order, and whether each lacked its bundle."""
        rows = self._sql.execute(
            "SELECT log_index, ordinal, lacks_bundle FROM record WHERE (log_index, ordinal) > (?, ?) "
            "ORDER BY log_index, ordinal LIMIT ?",
            (*position, limit),
        )
        return {(index, ordinal): bool(lacks_bundle) for index, ordinal, lacks_bundle in rows}

    def change(self, removed: Iterable[Position], added: Sequence[IndexedRun], timezones: Collection[str]) -> None:
        """Remove some records and then add others, all or none. timezones: those of the added ones."""
        sql = self._sql
        known = self.timezones.union(timezones)
        records = [(*run.position, run.run_id, run.created_at_ms, _packed(run.keys), run.lacks_bundle) for run in added]
        entries = sorted((key, run.created_at_ms, *run.position) for run in added for key in run.keys)
        with transaction(sql):
            for position in removed:
                self._remove(position)
            sql.executemany("INSERT INTO record VALUES (?, ?, ?, ?, ?, ?)", records)
            sql.executemany("INSERT INTO entry VALUES (?, ?, ?, ?)", entries)
            if known != self.timezones:
                text = " ".join(sorted(known))
                sql.execute("UPDATE state SET timezones = ?, timezones_crc = ?", (text, zlib.crc32(text.encode())))
        self.timezones = known

    def _remove(self, position: Position) -> None:
        at = "log_index = ? AND ordinal = ?"
        query = f"SELECT created_at_ms, CAST(keys AS BLOB) FROM record WHERE {at}"  # noqa: S608 - constants only
        for created_at_ms, packed in self._sql.execute(query, position).fetchall():
            entries = [(key, created_at_ms, *position) for key in _unpacked(packed or b"")]
            self._sql.executemany(f"DELETE FROM entry WHERE key = ? AND created_at_ms = ? AND {at}", entries)  # noqa: S608 - constants only
        self._sql.execute(f"DELETE FROM record WHERE {at}", position)  # noqa: S608 - constants only

    def candidates(self, keys: Collection[int], first_ms: int, last_ms: int, size: int) -> Candidates:
        """Return the newest records with any of the keys, among the runs created from `first_ms` through `last_ms`.

        The result has about `size` records for each key, but it never ends within a millisecond.
        """
        entries = "FROM entry WHERE key = ? AND created_at_ms BETWEEN ? AND ?"
        since_ms = first_ms
        for key in keys:
            query = f"SELECT created_at_ms {entries} ORDER BY created_at_ms DESC LIMIT 1 OFFSET ?"
            if beyond := self._sql.execute(query, (key, since_ms, last_ms, size)).fetchone():
                since_ms = _within(beyond[0], since_ms, last_ms)
        return Candidates(since_ms, [one for key in keys for one in self._checked_positions(key, since_ms, last_ms)])

    def _checked_positions(self, key: int, first_ms: int, last_ms: int) -> list[Position]:
        """Return the records with a key in a range of times. Raises sqlite3.DatabaseError if any may be hidden (P9)."""
        first, last = first_ms >> _PERIOD_BITS, last_ms >> _PERIOD_BITS
        rows = self._sql.execute(
            f"SELECT {_PERIOD.format('entry')}, {_SHARE.format('entry')}, created_at_ms, log_index, ordinal "  # noqa: S608 - constants only
            "FROM entry WHERE key = ? AND created_at_ms >= ? AND created_at_ms < ?",
            (key, first << _PERIOD_BITS, (last + 1) << _PERIOD_BITS),
        ).fetchall()
        totals = Counter[int]()
        for period, share, *_rest in rows:
            totals[period] += share
        query = "SELECT period, total FROM subtotal WHERE key = ? AND period BETWEEN ? AND ?"
        if dict(totals) != dict(self._sql.execute(query, (key, first, last)).fetchall()):
            raise sqlite3.DatabaseError("its entries do not match their checksums")
        return [(index, ordinal) for _period, _share, at_ms, index, ordinal in rows if first_ms <= at_ms <= last_ms]


def _within(at_ms: object, first_ms: int, last_ms: int) -> int:
    """Return a time that a query has found in a range. Raises sqlite3.DatabaseError, as a damaged file can give any."""
    if not isinstance(at_ms, int) or not first_ms <= at_ms <= last_ms:
        raise sqlite3.DatabaseError("its entries are out of order")
    return at_ms


def delete(path: Path) -> None:
    """Delete an index file, if it exists. Raises OSError."""
    for suffix in ("-wal", "-shm", ""):
        Path(f"{path}{suffix}").unlink(missing_ok=True)


def _packed(keys: Collection[int]) -> bytes:
    return struct.pack(f"<{len(keys)}q", *keys)


def _unpacked(packed: bytes) -> tuple[int, ...]:
    return struct.unpack_from(f"<{len(packed) // 8}q", packed)
