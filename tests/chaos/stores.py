"""Blobs and history that every agent has from the start. Other tests cover their replication."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from pathlib import Path

from agent.store.blobs import name_of
from agent.store.errors import BlobMissing
from agent.store.history import file as history_file
from agent.store.history.history import History


class MemoryBlobs:
    """What `service.Context` and `renderer.Renderer` ask of `agent.store.blobs.BlobStore`."""

    def __init__(self) -> None:
        self._blobs: dict[str, bytes] = {}

    def are_recent(self, digests: Iterable[str]) -> bool:
        """See BlobStore."""
        return all(map(self.has, digests))

    def put(self, data: bytes) -> str:
        """See BlobStore."""
        return self.put_all([data])[0]

    def put_all(self, blobs: Iterable[bytes], *, but_recent: bool = False) -> list[str]:
        """See BlobStore."""
        found = {name_of(data): data for data in blobs}
        self._blobs.update(found)
        return list(found)

    def has(self, digest: str) -> bool:
        """See BlobStore."""
        return digest in self._blobs

    def get(self, digest: str) -> bytes:
        """See BlobStore."""
        if digest not in self._blobs:
            raise BlobMissing(f"{digest} is not there")
        return self._blobs[digest]


def memory_history() -> History:
    """Return the product's history, in memory. Close it."""
    sql = sqlite3.connect(":memory:", isolation_level=None)
    history_file._migrate(Path("memory"), sql)
    return History(Path("memory"), sql, sql)
