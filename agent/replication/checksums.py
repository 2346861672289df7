"""Hashes of the whole run table at certain log entries, which are the same on every replica.

A hash covers every row, so it finds any cause that has made two tables differ, however long ago. Examples are a
non-deterministic program, a snapshot that was decoded wrongly, or a skipped entry. A running hash of commands and their
effects would cost less. But it would miss a differing row until a command meets it, and it would differ for ever after
a release that encodes rows differently.

The event loop only creates the image, as for a snapshot (8 ms with 100,000 ended runs and 2,000 open ones). A thread
encodes and hashes the rows piece by piece.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Final

import msgspec

from agent.runtable.rows.model import TableImage
from agent.runtable.table import Table

EVERY: Final = 4096  # entries
EVERY_MS: Final = 600_000  # of the table's time, which is the same on every replica
KEPT: Final = 16
DIGEST_BYTES: Final = 16


def _without_text(schema: object) -> object:
    """Return a JSON schema without descriptions, which say nothing about the encoding."""
    if isinstance(schema, dict):
        return {key: _without_text(value) for key, value in schema.items() if key != "description"}
    return [_without_text(value) for value in schema] if isinstance(schema, list) else schema


@cache
def form() -> str:
    """Return the hash of the rows' schema. The first call takes 30 ms, and a single agent never needs it."""
    schema = msgspec.json.encode(_without_text(msgspec.json.schema(TableImage)))
    return hashlib.blake2b(schema, digest_size=8).hexdigest()


def due(index: int, before_ms: int, after_ms: int) -> bool:
    """Whether to hash the table after the entry at `index`.

    before_ms, after_ms: the table's time before and after that entry.
    """
    return index % EVERY == 0 or before_ms // EVERY_MS != after_ms // EVERY_MS


def digest_of(pieces: Iterable[bytes]) -> bytes:
    """Return the hash of an image of the table."""
    digest = hashlib.blake2b(digest_size=DIGEST_BYTES)
    for piece in pieces:
        digest.update(piece)
    return digest.digest()


class Digests:
    """The newest hashes of one replica's table. Belongs to one event loop.

    kept: the hashes by index, in ascending order. Only one hash is computed at a time and others are skipped, so two
    replicas share most indexes, not all.
    """

    def __init__(self) -> None:
        """Create it without hashes."""
        self.kept: dict[int, bytes] = {}
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="digest")
        self._computing: asyncio.Future[bytes] | None = None

    def applied(self, table: Table, before_ms: int) -> None:
        """Note that an entry was applied. before_ms: the table's time before it."""
        rows = table.rows
        if self._computing is None and due(rows.index, before_ms, rows.time_ms):
            work = partial(digest_of, table.image())
            self._computing = asyncio.get_running_loop().run_in_executor(self._thread, work)
            self._computing.add_done_callback(partial(self._computed, rows.index))

    def _computed(self, index: int, computing: asyncio.Future[bytes]) -> None:
        if computing is not self._computing:
            return  # the hash of a table that was replaced
        self._computing = None
        if not computing.cancelled():
            self.kept[index] = computing.result()
            while len(self.kept) > KEPT:
                del self.kept[next(iter(self.kept))]

    def restart(self) -> None:
        """Discard all hashes, because a leader's snapshot has replaced the table."""
        self.kept = {}
        self._computing = None

    def close(self) -> None:
        """Stop. Blocks until the current hash is finished."""
        self._thread.shutdown()
