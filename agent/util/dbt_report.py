"""The compiled SQL and the actual columns of a dbt attempt, as the agents store them (docs/design/dbt.md)."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Sequence
from typing import Final

import msgspec

from agent.util.value_file import PIECE_BYTES, Column

OUTPUT: Final = "compiled"  # has a `Place`


class Node(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A model or a test. cut: its SQL was longer."""

    id: str
    sql: str = ""
    cut: bool = False
    columns: tuple[Column, ...] = ()


class Place(msgspec.Struct, frozen=True):
    """Where a report is among the values. size, pieces: as in `Held`."""

    salt: str
    size: int
    pieces: tuple[str, ...]

    @property
    def is_whole(self) -> bool:
        """Whether it has a hash for each piece."""
        return 0 < -(-self.size // PIECE_BYTES) == len(self.pieces)


def value_id(run_id: str, salt: str) -> str:
    """Return the id of a report. Any task can write the output, and must not name the file of another run (P8)."""
    return hashlib.sha256(f"{run_id}/{salt}".encode()).hexdigest()[:32]


def encode(nodes: Sequence[Node]) -> bytes:
    """Return the file of a report."""
    return zlib.compress(msgspec.json.Encoder().encode_lines(nodes), 1)


def decode(data: bytes) -> list[Node]:
    """Return the nodes in a file. It takes a line at a time, so that a thread does not stall the event loop."""
    return [msgspec.json.decode(line, type=Node) for line in zlib.decompress(data).splitlines()]
