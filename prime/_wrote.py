"""`prime.wrote`: the rows and the columns of a table. They travel in the header of the function's value."""

from __future__ import annotations

import json
import operator
import sys
from collections import Counter
from collections.abc import Mapping
from datetime import date, datetime
from typing import TYPE_CHECKING, Any, Final

from prime._basics import REPORTS, TABLES

if TYPE_CHECKING:
    from prime._data_report import DataReport

COLUMNS_MAX: Final = 1001  # agents keep one less, and note that there are more
TEXT_MAX: Final = 200
BYTES_MAX: Final = 96 * 1024  # of all tables. The header has other parts too


def wrote(
    table: str,
    frame: Any = None,
    *,
    rows: int | Mapping[Any, int] | None = None,
    columns: Mapping[str, object] | None = None,
    version: str | None = None,
) -> None:
    """Report what the function wrote to one of the job's `writes` tables. Has no effect outside a task.

    Row counts from multiple calls are summed. Raises TypeError.

    Args:
        frame: the data, as a pandas or Polars DataFrame, a PyArrow table, or a list of rows.
        rows, columns: override the row count and the column types (by name). If `rows` exceeds the length of
            `frame`, `compare_data` treats it as a sample and skips the comparison. In a batch, pass `rows` as a
            mapping from each day (or time) to its count, so that prime can check every tick for an empty load.
        version: for `compare_data` without `frame`, a string that changes whenever the data does, such as an ETag.
    """
    name: object = table
    if not isinstance(name, str) or not hasattr(columns or {}, "items"):
        raise TypeError('expected prime.wrote("schema.table", rows=122, columns={"id": "int"})')
    if version is not None and not isinstance(version, str):
        raise TypeError(f"expected a text as the version of {table}, got {type(version).__name__}; use str()")
    count, types = (None, []) if frame is None else _described(frame)
    by_time = _by_time(rows)
    if by_time is not None:
        count = sum(by_time.values())
    elif rows is not None:
        count = operator.index(rows)  # type: ignore[arg-type]
    types = types if columns is None else [*columns.items()]
    for tables in TABLES:
        entry = tables.setdefault(_text(table), {})
        if count is not None and count >= 0:  # a cursor has -1 if it does not know
            entry["rows"] = entry.get("rows", 0) + count
        if by_time is not None:
            entry.setdefault("rows_by_time", Counter()).update(by_time)
        if types:
            entry["columns"] = [{"name": _text(one), "type": _text(kind)} for one, kind in types[:COLUMNS_MAX]]
    for report in REPORTS:
        report.add([table, count, version, [(_text(one), _text(kind)) for one, kind in types]])
        _add_data(report, _text(table), frame, version, count)


def _by_time(rows: Any) -> Counter[str] | None:
    """Return the counts in a mapping or a pandas Series by ISO date or time. None if `rows` is something else."""
    if not hasattr(rows, "items"):
        return None
    counts: Counter[str] = Counter()
    for when, count in rows.items():
        if operator.index(count) < 0:
            raise TypeError(f"expected a row count of at least 0 for {when}, got {count}")
        counts[_iso(when)] += operator.index(count)
    return counts


def _iso(when: object) -> str:
    text = when.isoformat() if isinstance(when, date) else when
    try:
        datetime.fromisoformat(text.replace("Z", "+00:00"))  # type: ignore[attr-defined]
    except (AttributeError, TypeError, ValueError):
        raise TypeError(f"expected dates or times as the keys of rows, got {when!r}; use rows={{day: count}}") from None
    return str(text)


def _add_data(report: DataReport, table: str, frame: Any, version: str | None, count: int | None) -> None:
    """Add what one call knows of the data of a table. A frame is read now, because the function can change it later."""
    from prime import _data_report, _encoding

    if frame is not None:
        packed = _encoding.pack(frame)
        if "gone" in packed.header:
            report.give_up(f"the rows of {table} have no hash, because {packed.header['gone']}")
        if packed.has_path:
            report.give_up(f"the rows of {table} contain a Path, whose file can change; use prime.File or str")
        report.add("rows", packed.content())
        report.add_table(table, _data_report.ROWS)
    # In `wrote(table, frame.head(), rows=1200)`, the frame is only a sample.
    has_unseen_rows = count is not None and (frame is None or count > len(frame))
    if version:
        report.add_table(table, _data_report.VERSION)
    elif has_unseen_rows:
        report.add_table(table, _data_report.COUNT)


def _described(frame: Any) -> tuple[int, list[tuple[Any, Any]]]:
    if isinstance(frame, list):
        return len(frame), []
    package = type(frame).__module__.partition(".")[0]
    kind = type(frame).__name__
    if package == "pyarrow" and kind in ("Table", "RecordBatch"):
        return len(frame), [(field.name, field.type) for field in frame.schema]
    if not all(hasattr(frame, name) for name in ("shape", "columns", "dtypes")):
        expected = "a frame of pandas, polars or pyarrow, or a list of rows"
        raise TypeError(f"expected {expected}, got {kind}; give prime.wrote rows= instead")
    return len(frame), [*zip(frame.columns, frame.dtypes, strict=True)]


def _text(value: object) -> str:
    return (value.__name__ if isinstance(value, type) else str(value))[:TEXT_MAX].encode(errors="replace").decode()


def within(tables: Mapping[str, dict[str, Any]], room: int) -> dict[str, Any]:
    """Return as much of some tables as fits into so many bytes: first all totals, then the details."""
    kept: dict[str, Any] = {}
    for key in ("rows", "columns", "rows_by_time"):
        for name, entry in tables.items():
            if key in entry and (size := len(json.dumps({name: {key: entry[key]}}))) <= room:
                kept.setdefault(name, {})[key] = entry[key]
                room = room - size
    if cut := [name for name, entry in tables.items() if kept.get(name, {}) != entry]:
        sys.stderr.write(f"warning: prime.wrote hit its size limit and truncated {len(cut)} tables, such as {cut[0]}\n")
    return kept
