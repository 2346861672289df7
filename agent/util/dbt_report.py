"""The results, compiled SQL and actual columns of a dbt attempt, as agents store them (docs/design/reads.md)."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from agent.util.value_file import PIECE_BYTES, Column

OUTPUT: Final = "compiled"  # has a `Place`
_Time = Annotated[int, msgspec.Meta(ge=0, le=2**47)]  # any task can write outputs


class Results(msgspec.Struct, frozen=True, omit_defaults=True):
    """The output `results`, by the positions of the nodes in the listing of the run.

    Attributes:
        states: a letter for each node.
        seconds, rows: of the models, which come first.
        failures: the rows that a test has found.
        other_failure: something beside the listed nodes has failed, such as a hook of dbt.
        resumable: a later attempt can rely on the nodes that are done.
        host: the digest of the only host that has the database.
        from_nothing: the incremental models whose first build or refresh has begun.
        batches: the event times that each microbatch model was to build, in milliseconds.
        total_rows: the size of the tables that `TABLE_STATS` has counted.
    """

    states: str
    seconds: tuple[float | None, ...] = ()
    rows: tuple[int | None, ...] = ()
    failures: dict[int, int] = {}
    other_failure: bool = False
    resumable: bool = False
    host: str = ""
    from_nothing: tuple[int, ...] = ()
    batches: dict[int, tuple[tuple[_Time, _Time], ...]] = {}
    total_rows: dict[int, int] = {}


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
