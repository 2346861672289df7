"""The blobs on a disk, in files or in the pack: reading, losing and damaging them behind the store's back."""

from __future__ import annotations

import os
import sqlite3
import zlib
from contextlib import closing
from pathlib import Path
from typing import Any

from agent.store.blobs import YOUNG_MS


def _in_pack(root: Path, statement: str, *values: object) -> list[Any]:
    if not (root / "pack.db").exists():
        return []
    with closing(sqlite3.connect(root / "pack.db", timeout=30, isolation_level=None)) as sql:
        if not sql.execute("PRAGMA user_version").fetchone()[0]:  # it is just being created
            return []
        return sql.execute(statement, values).fetchall()


def stored(root: Path) -> dict[str, bytes]:
    """Return all blobs below the folder `blobs` of an agent, by name."""
    packed = {name.hex(): zlib.decompress(data) for name, data in _in_pack(root, "SELECT digest, data FROM blob")}
    return packed | {path.name: path.read_bytes() for path in root.glob("??/*")}


def lose(root: Path, *digests: str) -> None:
    """Remove blobs that exist."""
    for digest in digests:
        assert digest in stored(root)
        (root / digest[:2] / digest).unlink(missing_ok=True)
        _in_pack(root, "DELETE FROM blob WHERE digest = ?", bytes.fromhex(digest))


def damage(root: Path, digest: str, data: bytes = b"changed") -> None:
    """Give a blob other bytes."""
    assert digest in stored(root)
    if (path := root / digest[:2] / digest).exists():
        path.write_bytes(data)
    _in_pack(root, "UPDATE blob SET data = ? WHERE digest = ?", zlib.compress(data), bytes.fromhex(digest))


def grow_old(root: Path) -> None:
    """Make every blob older than what is kept for its youth alone."""
    for path in root.glob("??/*"):
        old_ns = path.stat().st_mtime_ns - (YOUNG_MS + 1000) * 10**6
        os.utime(path, ns=(old_ns, old_ns))
    _in_pack(root, "UPDATE blob SET stored_ms = stored_ms - ?", YOUNG_MS + 1000)


def readable(path: Path) -> bytes:
    """Return the bytes of a file. Those of the pack of blobs are followed by its blobs, which it has compressed."""
    is_pack = path.parts[-2:] == ("blobs", "pack.db")
    return b"".join([path.read_bytes(), *(stored(path.parent).values() if is_pack else ())])
