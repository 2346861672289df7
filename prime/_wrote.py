"""`prime.wrote`: the rows and the columns of a table. They travel in the header of the function's value."""

from __future__ import annotations

import json
import operator
import sys
from collections.abc import Mapping
from typing import Any, Final

from prime._basics import TABLES

COLUMNS_MAX: Final = 1001  # agents keep one less, and note that there are more
TEXT_MAX: Final = 200
BYTES_MAX: Final = 96 * 1024  # of all tables. The header has other parts too


def wrote(
    table: str, frame: Any = None, *, rows: int | None = None, columns: Mapping[str, object] | None = None
) -> None:
    """Report what the function has written to a table in `writes` of its job. Outside a task it has no effect.

    The rows of several calls are added up. Raises TypeError.

    Args:
        frame: the data, as a frame of pandas or polars, or a table of pyarrow.
        rows, columns: in place of those of a frame. columns: the type of each, by name.
    """
    name: object = table
    if not isinstance(name, str) or not hasattr(columns or {}, "items"):
        raise TypeError('expected prime.wrote("schema.table", rows=122, columns={"id": "int"})')
    count, types = (None, []) if frame is None else _described(frame)
    count = count if rows is None else operator.index(rows)
    types = types if columns is None else [*columns.items()]
    for tables in TABLES:
        entry = tables.setdefault(_text(table), {})
        if count is not None and count >= 0:  # a cursor has -1 if it does not know
            entry["rows"] = entry.get("rows", 0) + count
        if types:
            entry["columns"] = [{"name": _text(one), "type": _text(kind)} for one, kind in types[:COLUMNS_MAX]]


def _described(frame: Any) -> tuple[int, list[tuple[Any, Any]]]:
    package = type(frame).__module__.partition(".")[0]
    kind = type(frame).__name__
    if package == "pyarrow" and kind in ("Table", "RecordBatch"):
        return len(frame), [(field.name, field.type) for field in frame.schema]
    if not all(hasattr(frame, name) for name in ("shape", "columns", "dtypes")):
        raise TypeError(f"expected a frame of pandas, polars or pyarrow, got {kind}; give prime.wrote rows= instead")
    return len(frame), [*zip(frame.columns, frame.dtypes, strict=True)]


def _text(value: object) -> str:
    return (value.__name__ if isinstance(value, type) else str(value))[:TEXT_MAX].encode(errors="replace").decode()


def within(tables: Mapping[str, dict[str, Any]], room: int) -> dict[str, Any]:
    """Return as much of some tables as fits into so many bytes: first all rows, then the columns."""
    kept: dict[str, Any] = {}
    for key in ("rows", "columns"):
        for name, entry in tables.items():
            if key in entry and (size := len(json.dumps({name: {key: entry[key]}}))) <= room:
                kept.setdefault(name, {})[key] = entry[key]
                room = room - size
    if cut := [name for name, entry in tables.items() if kept.get(name, {}) != entry]:
        sys.stderr.write(f"warning: prime.wrote has too much to report; {len(cut)} tables are cut, such as {cut[0]}\n")
    return kept
