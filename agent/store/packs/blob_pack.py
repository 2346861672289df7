"""The pack of small blobs: a row for each, compressed. `store/blobs.py` decides what goes here, and checks it."""

from __future__ import annotations

import time
import zlib
from collections.abc import Mapping, Sequence
from typing import Final

from agent.store.packs.pack_file import Format, PackFile, marks

FORMAT: Final = Format(
    1,
    "blob",
    (
        """CREATE TABLE blob (
            id INTEGER PRIMARY KEY, digest BLOB NOT NULL UNIQUE, stored_ms INTEGER NOT NULL, data BLOB NOT NULL)""",
    ),
)
ROW_BYTES: Final = 200  # what a row takes beside its data: name, index entry, and its share of unused page space


class BlobPack(PackFile):
    """Small blobs by their names in hexadecimal. Every method raises OSError."""

    _format = FORMAT

    def get(self, digest: str) -> bytes | None:
        """Return a blob's bytes, or None. Damaged data give other bytes than the name says."""
        rows = self.read("SELECT CAST(data AS BLOB) FROM blob WHERE digest = ?", (bytes.fromhex(digest),))
        try:
            return zlib.decompress(rows[0][0] or b"") if rows else None
        except zlib.error:
            return b"damaged"

    def size(self, digest: str) -> int | None:
        """Return the bytes that a blob takes on the disk, or None."""
        rows = self.read("SELECT length(data) FROM blob WHERE digest = ?", (bytes.fromhex(digest),))
        return (rows[0][0] or 0) + ROW_BYTES if rows else None

    def names(self, prefix: str) -> list[str]:
        """Return the names that begin with these two digits."""
        first = bytes.fromhex(prefix)
        query = "SELECT lower(group_concat(hex(digest), ' ')) FROM blob WHERE digest BETWEEN ? AND ?"
        rows = self.read(query, (first, first + b"\xff" * 32))  # one row, because each costs a wait for the GIL
        return (rows[0][0] or "").split() if rows else []

    def put(self, blobs: Mapping[str, bytes]) -> None:
        """Store blobs with one sync. Existing ones are written again, which renews their age and repairs them."""
        now_ms = time.time_ns() // 1_000_000
        values = [
            value for digest, data in blobs.items() for value in (bytes.fromhex(digest), now_ms, zlib.compress(data))
        ]
        with self.write() as sql:
            sql.execute(
                f"INSERT INTO blob (digest, stored_ms, data) VALUES {','.join(['(?,?,?)'] * len(blobs))} "  # noqa: S608 - placeholders
                "ON CONFLICT (digest) DO UPDATE SET stored_ms = excluded.stored_ms, data = excluded.data",
                values,
            )

    def renew(self, digests: Sequence[str]) -> int:
        """Renew the age of blobs with one sync, without writing their data. Returns how many of them exist."""
        names = [bytes.fromhex(digest) for digest in digests]
        statement = f"UPDATE blob SET stored_ms = ? WHERE digest IN ({marks(names)})"  # noqa: S608 - placeholders
        with self.write() as sql:
            return sql.execute(statement, (time.time_ns() // 1_000_000, *names)).rowcount

    def remove(self, digests: Sequence[str], before_ms: int) -> dict[str, int]:
        """Remove those of these blobs that were last stored before this time. Returns their sizes by name."""
        names = [bytes.fromhex(digest) for digest in digests]
        where = f"FROM blob WHERE stored_ms < ? AND digest IN ({marks(names)})"
        query = f"SELECT digest, length(data) {where}"
        if not self.read(query + " LIMIT 1", (before_ms, *names)):
            return {}
        with self.write() as sql:
            rows = sql.execute(query, (before_ms, *names)).fetchall()
            sql.execute(f"DELETE {where}", (before_ms, *names))
        return {name.hex(): size for name, size in rows}
