"""Tables that fit a terminal: ages in place of times, fewer columns, and long texts on several lines."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from datetime import datetime
from typing import Final

AGES: Final = frozenset({"AT", "CREATED", "ENDED", "SINCE", "STARTED", "UNTIL", "UPDATED"})
"""Columns whose times are shown as ages. Ticks stay as they are, because other commands take them as arguments."""
LEAST: Final = (
    "NEXT DATA",
    "BY",
    "SET BY",
    "VERSION",
    "LABELS",
    "OWNER",
    "ORIGIN",
    "EXECUTORS",
    "CREATED",
    "TYPE",
    "TOOK",
)
"""Columns that are left out of a table that is too wide, in this order."""
GAP: Final = 2
TEXT_MIN: Final = 30  # characters for a text in the last column before other columns are left out
TEXT_MIN_BESIDE_DAYS: Final = 18  # that text shrinks this far before a day is shortened
DAYS: Final = frozenset({"DATA FROM", "TO"})
CELL_MIN: Final = 8  # characters that are left of a shortened cell
UNITS: Final = (("d", 86_400), ("h", 3600), ("m", 60), ("s", 1))


def age(text: str, now: datetime) -> str:
    """Return a moment as `5m ago` or `in 2h`."""
    seconds = round((now - datetime.fromisoformat(text)).total_seconds())
    unit, size = next(((unit, size) for unit, size in UNITS if abs(seconds) >= 2 * size), UNITS[-1])
    amount = f"{abs(seconds) // size}{unit}"
    return f"{amount} ago" if seconds >= 0 else f"in {amount}"


def fit(head: Sequence[str], rows: Sequence[Sequence[str]], width: int) -> list[list[str]]:
    """Return the head and the rows with fewer and shorter cells, so that a line has at most `width` characters.

    Columns without a value are left out first, then those of LEAST. Then the widest cells are shortened. The first
    column has the names and is not shortened. Neither is a last column with spaces, because `lines` wraps it.
    """
    columns = [list(column) for column in zip(head, *rows, strict=True)]
    empty = [column[0] for column in columns[1:] if rows and set(column[1:]) <= {"-", ""}]
    for name in (*empty, *(name for name in LEAST if name not in empty)):
        if _total(columns) <= width:
            break
        columns = [column for number, column in enumerate(columns) if number == 0 or column[0] != name]
    last = [column for column in columns[1:][-1:] if not _has_texts(column)]
    for column in (*sorted(columns[1:-1], key=_width, reverse=True), *last):
        text_min = TEXT_MIN_BESIDE_DAYS if column[0] in DAYS else TEXT_MIN
        room = max(CELL_MIN, _width(column) - (_total(columns, text_min) - width))
        column[:] = [text if len(text) <= room else f"{text[: room - 1]}…" for text in column]
    return [list(row) for row in zip(*columns, strict=True)]


def lines(text: str, width: int) -> list[str]:
    """Return a text in lines of at most `width` characters. A longer word stays whole."""
    return textwrap.wrap(text, max(width, CELL_MIN), break_long_words=False, break_on_hyphens=False) or [""]


def _width(column: Sequence[str]) -> int:
    return max(map(len, column))


def _has_texts(column: Sequence[str]) -> bool:
    return any(" " in text for text in column)


def _total(columns: Sequence[Sequence[str]], text_min: int = TEXT_MIN) -> int:
    """Return the width of a table. A last column with texts can be made narrower."""
    last = _width(columns[-1])
    if _has_texts(columns[-1]):
        last = min(last, text_min)
    return sum(_width(column) + GAP for column in columns[:-1]) + last
