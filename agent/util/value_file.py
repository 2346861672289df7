"""The header of the file in which a Python function's value travels (docs/design/data.md#values).

Tasks write the file with `prime/_values.py`. Agents read its header, and never decode the value.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

import msgspec

from prime._packed import BYTES_MAX as BYTES_MAX
from prime._packed import MAGIC as MAGIC

PIECE_BYTES: Final = 4 * 1024 * 1024
HEADER_BYTES_MAX: Final = 256 * 1024
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class Column(msgspec.Struct, frozen=True):
    """A column of a frame."""

    name: str
    type: str


class About(msgspec.Struct, frozen=True, omit_defaults=True):
    """The description that a task has written."""

    type: str = ""
    length: _Count | None = None
    shape: tuple[_Count, ...] | None = None
    columns: tuple[Column, ...] = ()


class Kind(StrEnum):
    """The class of a stored value, which decides what it may displace and when it expires."""

    RESULT = "result"  # a function's return value, or the compiled SQL of dbt
    ARTIFACT = "artifact"  # the files that were collected after one attempt
    UPLOAD = "upload"  # the file of a param


class Held(msgspec.Struct, frozen=True, omit_defaults=True):
    """A value in the stores of the agents.

    Attributes:
        id: random, so that no other value has its file. That of an upload is a hash of its scope, name and content.
        run, tick_ms: the run that has produced it, and its scheduled time.
        at_ms: when it was stored.
        pieces: the CRC-32C of each piece, or its SHA-256 if the cluster had an agent of 0.24.0 or older.
        spare: no task reads it, as with the compiled SQL of dbt. It gives way to any return value.
        name: of an upload, its file name.
        failed: of artifacts, their attempt did not succeed.
        original_name: of an upload, the name under which it was last sent, for display. "" = the same as `name`.
    """

    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
    project: str
    namespace: str
    job: str
    run: str
    tick_ms: int
    at_ms: int
    size: int
    pieces: tuple[str, ...] = ()
    spare: bool = False
    kind: Kind = Kind.RESULT
    name: str = ""
    failed: bool = False
    original_name: str = ""

    @property
    def scope(self) -> tuple[str, str]:
        """Its project and namespace."""
        return self.project, self.namespace

    @property
    def is_unclaimed(self) -> bool:
        """Whether it is an upload that no run has named."""
        return self.kind is Kind.UPLOAD and not self.run


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first line of a value.

    Attributes:
        tree: the size of the JSON after this line.
        items: of a list that was split, the size of each element. They are at the end of the file.
        gone: why there is no value.
        url, offset, size, hash: where a task has stored the file, and what it finds there.
        held: where the agents have stored it. Only they write this.
        state: the function's changes of its job's state. They count also if the value is gone.
        tables: what `prime.wrote` has reported, in the form of the output `tables`.
        by_code: it is gone because of what its function returns, so another attempt would lose it too.
    """

    about: About = About()
    tree: _Count = 0
    tagged: bool = False
    warnings: tuple[str, ...] = ()
    items: tuple[_Count, ...] | None = None
    gone: str = ""
    url: str = ""
    offset: _Count = 0
    size: _Count = 0
    hash: str = ""
    held: Held | None = None
    state: dict[str, object] = {}
    tables: dict[str, object] = {}
    by_code: bool = False


_decode: Final = msgspec.json.Decoder(Header).decode


def header_of(data: bytes) -> Header | None:
    """Return the header of a value; None for other outputs. Raises ValueError, but never for a stored blob."""
    if not data.startswith(MAGIC):
        return None
    if (end := data.find(b"\n", 0, 2 * HEADER_BYTES_MAX)) < 0:
        raise ValueError("its header has no end")
    try:
        return _decode(data[len(MAGIC) : end])
    except RecursionError:
        raise ValueError("its header is nested too deeply") from None


def body_of(data: bytes) -> bytes:
    """Return what follows the header of a value."""
    return data[data.index(b"\n") + 1 :]


def blob_of(header: Header, tree: bytes = b"") -> bytes:
    """Return the outputs blob that stands for a value whose file is elsewhere, or gone."""
    return MAGIC + msgspec.json.encode(msgspec.structs.replace(header, tree=len(tree))) + b"\n" + tree


def gone_blob(cause: str, header: Header | None = None) -> bytes:
    """Return the outputs blob for a value that is gone. It keeps the description of `header`."""
    header = header or Header()
    return blob_of(
        Header(about=header.about, tables=header.tables, gone=cause, by_code=header.by_code, state=header.state)
    )


def gone_value(cause: str, run_id: str, *, of_tick: bool, for_tick: bool, by_code: bool = False) -> bytes:
    """Return the file that a reader gets for a gone value of a run. by_code: see `Header`."""
    cure = cure_of_gone(of_tick=of_tick, for_tick=for_tick)
    cure = f"after you have corrected and applied that job, {cure}" if by_code else cure
    return gone_blob(f"it is gone from the run {run_id}: {cause}; {cure}")


def cure_of_gone(*, of_tick: bool, for_tick: bool) -> str:
    """Return how a reader gets a gone value again. A repair serves only readers that are ticks.

    of_tick, for_tick: whether the producer's run, and the reader's, is that of a tick.
    """
    if not of_tick:
        return "start a new run with `prime job run`"
    if for_tick:
        return "`prime repair --stale` runs its producer again"
    return "run its producer again with `prime backfill JOB --day DAY --again`"


def size_of(header: Header, blob: bytes) -> int:
    """Return the size of a value's file; 0 if none was kept."""
    return 0 if header.gone else header.held.size if header.held else header.size or len(blob)


def span_of(header: Header, blob: bytes, position: int | None) -> tuple[int, int]:
    """Return the offset and the size of a value in its file, or those of one element of a split list."""
    size = size_of(header, blob)
    if position is None or header.items is None:
        return 0, size
    return size - sum(header.items[position:]), header.items[position]


def items_in(header: Header, blob: bytes) -> list[dict[str, object]]:
    """Return the items of a split list, each with its position, label and hash. Any other value has none."""
    try:
        items = msgspec.json.decode(body_of(blob)[: header.tree], type=list[dict[str, object]]) if header.items else []
    except ValueError, RecursionError:
        return []
    return items if len(items) == len(header.items or ()) else []


def hash_of(header: Header, blob: bytes, position: int | None) -> str:
    """Return the hash of a value in a store, or the beginning of the hash of one element."""
    items = [] if position is None else items_in(header, blob)[position : position + 1]
    return str(items[0].get("hash")) if items else header.hash
