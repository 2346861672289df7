"""Reads partition keys from a list or a CSV export, for `prime partition add --file` and `remove --file`."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from agent.util.encoding import NotUtf8, utf8_text
from agent.util.text import listed, with_hint

BYTES_MAX: Final = 16 * 1024 * 1024  # P12
_DELIMITERS: Final = "\t;,|"
_SEPARATOR_LINE: Final = re.compile(r"sep=(.)", re.IGNORECASE)  # Excel's first line
_KEY_HEADERS: Final = frozenset({"key", "partition", "partition_key"})
_DAY_HEADERS: Final = {"from": frozenset({"from", "first_day"}), "to": frozenset({"to", "last_day"})}
_USUAL_HEADER: Final = re.compile(
    r"(.+_)?(id|key|code|name|slug|uuid)s?|(account|client|customer|region|shop|store|tenant|org|partition)(s|id)?"
    r"|country|countries|company|companies"
)
_POSSIBLE_HEADER: Final = re.compile(
    r"(brand|site|team|user|vendor|supplier|partner|market|merchant|location|branch|office|school|project|product|domain"
    r"|table|schema|database|source|channel|department|workspace|organi[sz]ation|division|property|warehouse)s?"
)
_TOTAL: Final = re.compile(r"(grand|sub)?_?totals?|sum|gesamt|summe")
_POSSIBLE_DAY_HEADER: Final = {
    "from": re.compile(r"(.+_)?(start(ed|s)?|begin|since|from|first)(_?(date|day|at|on))?"),
    "to": re.compile(r"(.+_)?(end(ed|s)?|until|to|last|closed)(_?(date|day|at|on))?"),
}
_NULLS: Final = frozenset({"NULL", "null", "\\N", "NaN", "nan", "None", "#N/A"})  # `NA` is Namibia, or North America
_SPREADSHEETS: Final = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_ALTERED_NUMBER: Final = re.compile(r"[0-9]+\.0|[0-9](\.[0-9]+)?E\+[0-9]+")


class KeyFileError(ValueError):
    """A file's keys cannot be read without guessing. `hint` says what to do."""

    def __init__(self, reason: str, hint: str) -> None:
        super().__init__(with_hint(reason, hint))
        self.reason = reason
        self.hint = hint


class KeyRow(NamedTuple):
    """A key with the date in its row, as written. `day` is "" if the cell is empty, and None without such a column."""

    key: str
    day: str | None = None


class _Line(NamedTuple):
    number: int
    cells: list[str]


def read_keys(
    data: bytes,
    day_column: str,
    *,
    column: str | None = None,
    has_header: bool = True,
    warn: Callable[[str], None] = lambda _text: None,
) -> list[KeyRow]:
    """Return the keys in a file, in order. Raises KeyFileError.

    Args:
        day_column: `from` or `to`, the column with each key's date.
        column: the header of the column with the keys. Without it, a file of several columns needs one named `key`.
        has_header: False if the first line is a key, whatever it looks like.
        warn: is called for each line or column that may not mean what it is read as.
    """
    lines = _lines(_decoded(data))
    if not lines:
        return []
    is_list = all(len(line.cells) == 1 for line in lines)
    if not has_header and not is_list:
        raise KeyFileError("--no-header requires one key per line", "add a header row, or keep only the keys")
    header = _header(lines, column) if has_header else None
    if header is None:
        if has_header:
            _refuse_unclear_header(lines, is_list=is_list)
            if _POSSIBLE_HEADER.fullmatch(_normalized(first := lines[0].cells[0])):
                warn(f"{first!r} on line {lines[0].number} is read as a key; if it is a header, add --column {first!r}")
        _warn_of_total(lines[-1], 0, warn)
        return [KeyRow(_key(line, 0)) for line in lines]

    key_at = _position(header, {_normalized(column)} if column else _KEY_HEADERS)
    day_at = _position(header, _DAY_HEADERS[day_column])
    assert key_at is not None
    ignored = [cell for cell in header.cells if _POSSIBLE_DAY_HEADER[day_column].fullmatch(_normalized(cell))]
    if day_at is None and ignored:
        warn(
            f"the {ignored[0]!r} column is ignored; to give each key its own day, rename that column to {day_column!r}"
        )
    _warn_of_total(lines[-1], key_at, warn)
    rows = []
    for line in lines[lines.index(header) + 1 :]:
        if len(line.cells) > len(header.cells):
            raise KeyFileError(f"line {line.number} has more columns than the header", "quote values with separators")
        if line.cells != header.cells:  # joined exports repeat their header
            day = _cell(line, day_at)
            day = "" if day in _NULLS else day
            rows.append(KeyRow(_key(line, key_at), None if day_at is None else day))
    return rows


def _warn_of_total(last: _Line, key_at: int, warn: Callable[[str], None]) -> None:
    if _TOTAL.fullmatch(_normalized(key := _cell(last, key_at))):
        warn(f"{key!r} on line {last.number} is read as a key; if that row is a total, delete it from the file")


def _decoded(data: bytes) -> str:
    if len(data) > BYTES_MAX:
        raise KeyFileError(f"it is larger than {BYTES_MAX // 1024**2} MiB", "export only the keys and their dates")
    if data.startswith(_SPREADSHEETS):
        raise KeyFileError("it is a spreadsheet or an archive", "save it as CSV")
    try:
        return utf8_text(data)
    except NotUtf8:
        raise KeyFileError("it is not UTF-8", 'save the file as UTF-8; in Excel, choose "CSV UTF-8"') from None


def _lines(text: str) -> list[_Line]:
    """Split a text into trimmed cells, without blank lines, comments and trailing empty cells."""
    text = text.replace("\ufeff", "").replace("\r\n", "\n").replace("\r", "\n").rstrip("\x1a")
    declared = _SEPARATOR_LINE.fullmatch(text.partition("\n")[0])
    candidates = [_split(text, delimiter) for delimiter in (declared[1] if declared else _DELIMITERS)]
    lines = max(candidates, key=lambda split: sum(len(line.cells) > 1 for line in split))
    kept = []
    for line in lines[1:] if declared else lines:
        while line.cells and not line.cells[-1]:
            line.cells.pop()
        if line.cells and not line.cells[0].startswith("# "):
            kept.append(line)
    return kept


def _split(text: str, delimiter: str) -> list[_Line]:
    reader = csv.reader(io.StringIO(text), delimiter=delimiter, skipinitialspace=True)
    try:
        return [_Line(reader.line_num, [cell.strip() for cell in cells]) for cells in reader]
    except csv.Error as error:
        raise KeyFileError(f"line {reader.line_num} is not valid CSV ({error})", "check its quotes") from error


def _normalized(header: str) -> str:
    return re.sub(r"[\s_-]+", "_", header.strip().lower())


def _header(lines: Sequence[_Line], column: str | None) -> _Line | None:
    """Return the line that names the key column. Only titles, which have a single cell, may precede it."""
    names = {_normalized(column)} if column else _KEY_HEADERS
    first_wide = next((line for line in lines if len(line.cells) > 1), None)
    candidates = [lines[0], first_wide] if first_wide else lines if column else lines[:1]
    header = next((line for line in candidates if not names.isdisjoint(map(_normalized, line.cells))), None)
    if header is None and column:
        found = listed((first_wide or lines[0]).cells)
        raise KeyFileError(f"no column is named {column!r}", f"pass one of these to --column: {found}")
    return header


def _refuse_unclear_header(lines: Sequence[_Line], *, is_list: bool) -> None:
    """Raise KeyFileError unless a file without a known header is clearly a plain list."""
    if not is_list:
        wide = next(line for line in lines if len(line.cells) > 1)
        raise KeyFileError(
            f"cannot tell which column contains the keys, because line {wide.number} has {listed(wide.cells)}",
            "add --column NAME, or a header row with a column named `key`",
        )
    first, *others = (line.cells[0] for line in lines)
    is_word_above_ids = not re.search("[0-9]", first) and others and all(re.search("[0-9]", key) for key in others)
    is_phrase = " " in first
    if _USUAL_HEADER.fullmatch(_normalized(first)) or is_word_above_ids or is_phrase:
        raise KeyFileError(
            f"cannot tell whether {first!r} on line {lines[0].number} is a header or a key",
            f"add --column {first!r} if it is a header, or else --no-header",
        )


def _position(header: _Line, names: frozenset[str] | set[str]) -> int | None:
    found = [place for place, cell in enumerate(header.cells) if _normalized(cell) in names]
    if len(found) > 1:
        twins = listed([header.cells[place] for place in found])
        raise KeyFileError(f"line {header.number} has several columns for one purpose ({twins})", "rename all but one")
    return next(iter(found), None)


def _cell(line: _Line, position: int | None) -> str:
    return line.cells[position] if position is not None and position < len(line.cells) else ""


def _key(line: _Line, position: int) -> str:
    key = _cell(line, position)
    if not key or key in _NULLS:
        raise KeyFileError(f"line {line.number} has {key or 'nothing'} in place of a key", "correct or delete that row")
    if _ALTERED_NUMBER.fullmatch(key):
        raise KeyFileError(
            f"the key {key} on line {line.number} looks like an ID that was saved as a decimal number",
            "export the column as text, or pass this key as an argument",
        )
    return key
