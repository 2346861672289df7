"""The pack of ended logs: a row for each, with the compressed output of a small one.

Its indexes find the logs that are due and those that are not archived, so no sweep reads the others.
"""

from __future__ import annotations

import logging
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from agent.store.packs.pack_file import Format, PackFile, marks
from agent.util.ids import AttemptKey

log = logging.getLogger(__name__)

# `data` is NULL for a log that has kept its files. `files` has the sums of those, so that no count reads the rows.
FORMAT: Final = Format(
    1,
    "log",
    (
        """CREATE TABLE log (
            id INTEGER PRIMARY KEY, run TEXT NOT NULL, instance TEXT NOT NULL, attempt INTEGER NOT NULL,
            size INTEGER NOT NULL, written_ms INTEGER NOT NULL, inodes INTEGER NOT NULL, job TEXT NOT NULL,
            archive BLOB NOT NULL, data BLOB, UNIQUE (run, instance, attempt))""",
        "CREATE INDEX by_age ON log (written_ms)",
        "CREATE INDEX by_job ON log (job, written_ms)",
        "CREATE INDEX by_archive ON log (archive)",
        "CREATE TABLE files (size INTEGER NOT NULL, inodes INTEGER NOT NULL)",
        "INSERT INTO files VALUES (0, 0)",
        """CREATE TRIGGER added AFTER INSERT ON log WHEN new.inodes
            BEGIN UPDATE files SET size = size + new.size, inodes = inodes + new.inodes; END""",
        """CREATE TRIGGER removed AFTER DELETE ON log WHEN old.inodes
            BEGIN UPDATE files SET size = size - old.size, inodes = inodes - old.inodes; END""",
    ),
)
ROW_BYTES: Final = 200  # what a row and its index entries take beside the data
PAGE_ROWS: Final = 200
NOT_ARCHIVED: Final = bytes(8)  # as long as an archive's id, so that a row does not grow when it is archived

_COLUMNS: Final = "run, instance, attempt, size, written_ms, inodes, job, archive"
_KEY: Final = "run = ? AND instance = ? AND attempt = ?"


@dataclass(frozen=True, slots=True)
class LogRef:
    """The log of one attempt.

    Attributes:
        size, inodes: what it takes on the disk.
        written_ms: time of the last write, in milliseconds since the epoch.
        job: `project/job` of its run; "" if that is not known.
        archive: of a log in the pack: the id of the archive that has it. None: it is not in the pack.
    """

    run_id: str
    instance: str
    attempt: int
    size: int
    written_ms: int
    inodes: int = 0
    job: str = ""
    archive: bytes | None = None

    @property
    def key(self) -> AttemptKey:
        """(run, instance, attempt)."""
        return self.run_id, self.instance, self.attempt


class LogPack(PackFile):
    """The rows of ended logs. Every method raises OSError."""

    _format = FORMAT

    def put(self, logs: Sequence[tuple[LogRef, bytes | None]]) -> None:
        """Store logs with one sync, in place of earlier rows. Each comes with its output, or None if it keeps files."""
        rows = []
        for ref, output in logs:
            data = None if output is None else _compressed(ref.key, output)
            size, inodes = (ref.size, ref.inodes) if data is None else (len(data) + ROW_BYTES, 0)
            rows.append((*ref.key, size, ref.written_ms, inodes, ref.job, ref.archive or NOT_ARCHIVED, data))
        with self.write() as sql:
            sql.executemany(f"DELETE FROM log WHERE {_KEY}", [row[:3] for row in rows])  # noqa: S608 - constants
            sql.executemany(f"INSERT INTO log ({_COLUMNS}, data) VALUES ({marks(rows[0])})", rows)  # noqa: S608 - constants

    def has(self, key: AttemptKey) -> bool:
        """Whether a log has a row."""
        return bool(self.read(f"SELECT 1 FROM log WHERE {_KEY}", key))  # noqa: S608 - constants

    def output(self, key: AttemptKey) -> bytes | None:
        """Return the output in a log's row. None: there is none, or it is damaged (P9)."""
        rows = self.read(f"SELECT CAST(data AS BLOB) FROM log WHERE {_KEY} AND data NOT NULL", key)  # noqa: S608 - constants
        if not rows:
            return None
        try:
            unpacker = zlib.decompressobj(zdict=_name(key))
            output = unpacker.decompress(rows[0][0])
            if unpacker.eof:
                return output
        except zlib.error:
            pass
        log.warning("output is damaged; check the disk", extra={"run": key[0], "instance": key[1], "attempt": key[2]})
        return None

    def remove(self, keys: Sequence[AttemptKey]) -> None:
        """Remove rows with one sync."""
        with self.write() as sql:
            sql.executemany(f"DELETE FROM log WHERE {_KEY}", keys)  # noqa: S608 - constants

    def set_archive(self, key: AttemptKey, archive: bytes) -> None:
        """Record that an archive has a log, if the log has a row."""
        if self.has(key):
            with self.write() as sql:
                sql.execute(f"UPDATE log SET archive = ? WHERE {_KEY}", (archive, *key))  # noqa: S608 - constants

    def usage(self) -> tuple[int, int]:
        """Return the bytes and inodes that all logs with a row take."""
        size, inodes = (self.read("SELECT size, inodes FROM files") or [(0, 0)])[0]
        return self.used_bytes() + size, inodes

    def count(self) -> int:
        """Return the number of rows."""
        return sum(count for (count,) in self.read("SELECT count(*) FROM log"))

    def attempts(self, run_id: str, instance: str) -> list[int]:
        """Return the numbers of an instance's attempts that have a row."""
        rows = self.read("SELECT attempt FROM log WHERE run = ? AND instance = ?", (run_id, instance))
        return [number for (number,) in rows]

    def jobs(self) -> dict[str, int]:
        """Return when the oldest log of each job was written. It reads one index entry for each job."""
        found: dict[str, int] = {}
        query = "SELECT job, written_ms FROM log WHERE job {} ? ORDER BY job, written_ms LIMIT 1"
        rows = self.read(query.format(">="), ("",))
        while rows and rows[0][0] not in found:
            found.update(rows)
            rows = self.read(query.format(">"), (rows[0][0],))
        return found

    def oldest(self, job: str | None = None, before_ms: int = 2**62) -> Iterator[LogRef]:
        """Yield the logs that were written before a time, the oldest first. job: None means all."""
        of_job, values = ("", ()) if job is None else ("job = ? AND", (job,))
        after = (-(2**62), 0)
        while rows := self.read(
            f"SELECT id, {_COLUMNS} FROM log WHERE {of_job} (written_ms, id) > (?, ?) AND written_ms < ? "  # noqa: S608 - constants
            f"ORDER BY written_ms, id LIMIT {PAGE_ROWS}",
            (*values, *after, before_ms),
        ):
            refs = [LogRef(*row[1:]) for row in rows]
            yield from refs
            after = refs[-1].written_ms, rows[-1][0]

    def not_in(self, archive: bytes, limit: int) -> list[AttemptKey]:
        """Return at most `limit` logs that this archive does not have."""
        part = "SELECT run, instance, attempt FROM log WHERE archive {} ?1"
        return self.read(f"{part.format('<')} UNION ALL {part.format('>')} LIMIT ?2", (archive, limit))


def _name(key: AttemptKey) -> bytes:
    """Return the dictionary of a log's compression. zlib checks it, so no row can give the output of another."""
    return "/".join(map(str, key)).encode()


def _compressed(key: AttemptKey, output: bytes) -> bytes:
    packer = zlib.compressobj(1, zdict=_name(key))
    return packer.compress(output) + packer.flush()
