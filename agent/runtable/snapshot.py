"""The format of snapshots: a stream of records, written and read a few rows at a time.

    record   length u32 | kind u8 | body          little-endian; length: of the body, in bytes

    kind n   of the field of TableImage at place n: its value, or some of its rows, {key: row}; msgpack
    kind 255 the end; without it the stream is incomplete

Rows keep their order in the table, so the same table gives the same bytes. A field with its default value is left out,
and a missing field gets its default. So an older program can read the table as long as it uses nothing newer.

A record has about PIECE_BYTES. Encoding or decoding one holds the interpreter for less than a millisecond, so the event
loop is not blocked.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from typing import Any, Final, get_args, get_origin

import msgspec

from agent.runtable.rows.compaction import Compactor
from agent.runtable.rows.model import TableImage

PIECE_BYTES: Final = 64 * 1024
_RECORD: Final = struct.Struct("<IB")
_END: Final = 255
_ENCODED: Final = {"runs": "run/", "projects": "project/"}  # field -> prefix of its keys in `Table.encoded`
_encoder: Final = msgspec.msgpack.Encoder()


class _Field:
    """A field of TableImage.

    Attributes:
        shared: its rows are replaced and never changed, so an image can share them.
    """

    def __init__(self, name: str, shape: Any) -> None:
        row = get_args(shape)[1] if get_origin(shape) is dict else None
        self.name = name
        self.is_map = row is not None
        self.nested = get_origin(row) is dict  # {project: {key: row}}
        row = get_args(row)[1] if self.nested else row
        self.shared = isinstance(row, type) and (issubclass(row, str | int) or _is_frozen(row))
        assert self.shared or not self.nested, f"{name}: no image can be made of it"
        self.decoder = msgspec.msgpack.Decoder(shape)

    def image(self, value: Any, encoded: Mapping[str, bytes]) -> Any:
        """Return the current value for an image."""
        if not self.is_map:
            return msgspec.Raw(_encoder.encode(value))
        if self.nested:
            return {key: rows.copy() for key, rows in value.items()}
        if self.shared:
            return value.copy()
        if self.name in _ENCODED:
            prefix = _ENCODED[self.name]
            return {key: msgspec.Raw(encoded[prefix + key]) for key in value}
        return {key: msgspec.Raw(_encoder.encode(row)) for key, row in value.items()}

    def bodies(self, value: Any) -> Iterator[bytes]:
        """Yield the bodies of its records. value: from `image`."""
        if not self.is_map:
            yield _encoder.encode(value)
        elif not self.nested:
            yield from map(_encoder.encode, _pieces(value))
        else:
            for key, rows in value.items():
                for piece in _pieces(rows):
                    yield _encoder.encode({key: piece})

    def take(self, rows: TableImage, value: Any) -> None:
        """Add the decoded content of a record to `rows`."""
        if not self.is_map:
            setattr(rows, self.name, value)
        elif not self.nested:
            getattr(rows, self.name).update(value)
        else:
            for key, of_key in value.items():
                getattr(rows, self.name).setdefault(key, {}).update(of_key)


def _is_frozen(row: type) -> bool:
    return issubclass(row, msgspec.Struct) and row.__struct_config__.frozen


_FIELDS: Final = [_Field(field.name, field.type) for field in msgspec.structs.fields(TableImage)]
_EMPTY: Final = TableImage()


class Image:
    """The table at one index.

    It is created in a moment, and another thread can iterate it once while the table changes.
    """

    def __init__(self, rows: TableImage, encoded: Mapping[str, bytes]) -> None:
        """Copy the rows of a table.

        Args:
            rows: the rows of the table.
            encoded: the msgpack of its runs and projects, which are changed in place (`Table`).
        """
        values = [(field, getattr(rows, field.name)) for field in _FIELDS]
        self._values = [
            field.image(value, encoded) if value != getattr(_EMPTY, field.name) else None for field, value in values
        ]

    def __iter__(self) -> Iterator[bytes]:
        """Yield the records."""
        for kind, field in enumerate(_FIELDS):
            value, self._values[kind] = self._values[kind], None
            if value is None:
                continue
            for body in field.bodies(value):
                yield _RECORD.pack(len(body), kind) + body
        yield _RECORD.pack(0, _END)


def _pieces(rows: Mapping[str, Any]) -> Iterator[dict[str, msgspec.Raw]]:
    """Yield all rows in pieces. There is at least one piece, so that a project without jobs is included."""
    piece: dict[str, msgspec.Raw] = {}
    size = 0
    for key, row in rows.items():
        data = _encoder.encode(row)
        if piece and size + len(data) > PIECE_BYTES:
            yield piece
            piece = {}
            size = 0
        piece[key] = msgspec.Raw(data)
        size += len(str(key)) + len(data)
    yield piece


class ImageReader:
    """Reads rows from a stream that can be cut anywhere. For one thread at a time."""

    def __init__(self) -> None:
        """Create an empty reader."""
        self._rows = TableImage()
        self._buffer = bytearray()
        self._ended = False
        self._compactor = Compactor()
        self._run_ids: dict[str, str] = {}  # the keys of `finished`, which later fields repeat

    def feed(self, data: bytes) -> None:
        """Read the next bytes of the stream. Raises msgspec.DecodeError on bytes that no `Image` has produced."""
        self._buffer += data
        at = 0
        while at + _RECORD.size <= len(self._buffer):
            length, kind = _RECORD.unpack_from(self._buffer, at)
            end = at + _RECORD.size + length
            if end > len(self._buffer):
                break
            self._take(kind, bytes(self._buffer[at + _RECORD.size : end]))
            at = end
        del self._buffer[:at]

    def _take(self, kind: int, body: bytes) -> None:
        if self._ended:
            raise msgspec.DecodeError("unexpected data after the end of the run table")
        if kind == _END:
            self._ended = True
        elif kind < len(_FIELDS):
            field = _FIELDS[kind]
            field.take(self._rows, self._compacted(field.name, field.decoder.decode(body)))
        else:
            raise msgspec.DecodeError(f"record kind {kind} is unknown to this release")

    def _compacted(self, field: str, value: Any) -> Any:
        """Return the compact form of a record's content.

        The next record reuses the memory that this frees. Compacting the whole table afterwards would leave holes that
        Python cannot return to the system.
        """
        run_ids = self._run_ids
        if field == "finished":
            run_ids.update((run_id, run_id) for run_id in value)
            return {run_id: self._compactor.finished(row) for run_id, row in value.items()}
        if field == "ticks":
            return {tick: run_ids.get(run_id, run_id) for tick, run_id in value.items()}
        if field == "spared":
            return {run_ids.get(run_id, run_id): index for run_id, index in value.items()}
        if field == "replays":
            return {replay_id: self._compactor.replay(replay) for replay_id, replay in value.items()}
        return value

    def finish(self) -> TableImage:
        """Return all rows. Raises msgspec.DecodeError if the stream is incomplete."""
        if not self._ended or self._buffer:
            raise msgspec.DecodeError("the run table snapshot is truncated")
        self._run_ids.clear()
        return self._rows
