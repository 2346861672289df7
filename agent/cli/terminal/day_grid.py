"""The grid of jobs by days as text. Its symbols are ASCII, and colour only repeats what they say."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import date
from typing import Final, NamedTuple

from agent.cli.terminal.formatting import coloured

CELL_WIDTH: Final = 3
NAME_WIDTH_MIN: Final = 12
DAYS_PER_LINE: Final = 14  # long names do not take the room of this many days
ROWS_PER_HEADING: Final = 40
LEGEND_GAP: Final = "   "


class Symbol(NamedTuple):
    """How the state of a day is shown."""

    sign: str
    colour: str | None
    meaning: str


SYMBOLS: Final = {
    "complete": Symbol("+", "green", "complete"),
    "missing": Symbol("X", "red", "missing"),
    "blocked": Symbol("^", "magenta", "blocked by upstream"),
    "stale": Symbol("~", "yellow", "stale"),
    "doubtful": Symbol("?", "yellow", "low row count"),
    "running": Symbol(">", "cyan", "running or waiting"),
    "approval": Symbol("!", "yellow", "waiting for approval"),
    "uncovered": Symbol("_", "yellow", "in a gap"),
    "unloaded": Symbol("o", "yellow", "never loaded"),
    "gap": Symbol("-", None, "dismissed, skipped, expired, unneeded"),
    "none": Symbol(".", None, "no run due"),
}


def grid_lines(days: Sequence[date], states_by_job: Mapping[str, Sequence[str]], width: int) -> Iterator[str]:
    """Yield the grid and its legend. Days that do not fit in `width` continue in another grid below."""
    room_for_names = max(NAME_WIDTH_MIN, width - CELL_WIDTH * min(len(days), DAYS_PER_LINE))
    name_width = min(max(map(len, ["JOB", *states_by_job])), room_for_names)
    days_per_line = max(1, (width - name_width) // CELL_WIDTH)
    rows = list(states_by_job.items())
    for first_day in range(0, len(days), days_per_line):
        shown = slice(first_day, first_day + days_per_line)
        for first_row in range(0, len(rows), ROWS_PER_HEADING):
            yield from _heading(days[shown], name_width)
            for name, states in rows[first_row : first_row + ROWS_PER_HEADING]:
                yield from _row(name, states[shown], name_width, width)
            yield ""
    yield from _legend({state for _name, states in rows for state in states}, width)


def _heading(days: Sequence[date], name_width: int) -> Iterator[str]:
    """Yield the months above the days of the month."""
    later = "".join(f"{day:%b}" if day.day == 1 else " " * CELL_WIDTH for day in days[1:])
    first = f"{days[0]:%b} " if later[:1].isalpha() else f"{days[0]:%b}"  # keeps two months apart
    yield (first.rjust(name_width + CELL_WIDTH) + later).rstrip()
    yield "JOB".ljust(name_width) + "".join(str(day.day).rjust(CELL_WIDTH) for day in days)


def _row(name: str, states: Sequence[str], name_width: int, width: int) -> Iterator[str]:
    """Yield the lines of a job. A long name gets a line of its own, because shortened names can look alike."""
    if len(name) > name_width:
        yield from (name[start : start + width] for start in range(0, len(name), width))
        name = ""
    symbols = (SYMBOLS[state] for state in states)
    yield name.ljust(name_width) + "".join(coloured(one.sign.rjust(CELL_WIDTH), one.colour) for one in symbols)


def _legend(states: set[str], width: int) -> Iterator[str]:
    """Yield the meanings of the symbols in use."""
    entries: list[str] = []
    length = 0
    for state, (sign, colour, meaning) in SYMBOLS.items():
        if state not in states:
            continue
        if entries and length + len(f"{sign} {meaning}") > width:
            yield LEGEND_GAP.join(entries)
            entries = []
            length = 0
        entries.append(f"{coloured(sign, colour)} {meaning}")
        length += len(f"{sign} {meaning}{LEGEND_GAP}")
    yield LEGEND_GAP.join(entries)
