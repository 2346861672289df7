"""The oracle of the stories about gaps. It knows rows and windows, but no ticks, and imports nothing of prime.

A row is its time, and the source has it from that time on.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from tests.days.search.stories import DAY, FALSE_ALARM, FALSE_GREEN, Broken, date_of

ROW_EVERY: Final = 1  # hours, so that each change of a zone moves some rows to another day


class Period(NamedTuple):
    """The time from a start to before an end."""

    start: float
    end: float

    def has(self, row: float) -> bool:
        """Return whether a row is of this period."""
        return self.start <= row < self.end


def source_rows(now: float) -> set[float]:
    """Return the rows that exist at a time."""
    return {hour + 0.75 for hour in range(0, int(now) + 1, ROW_EVERY) if hour + 0.75 <= now}


def _text(at: float) -> str:
    return f"{date_of(int(at // DAY))} {int(at % DAY):02}:{at % 1 * 60:02.0f}"


class Rows:
    """The tables of the load and the report."""

    def __init__(self) -> None:
        self.tables: dict[str, set[float]] = {"load": set(), "report": set()}
        self._windows: dict[str, list[Period]] = {"load": [], "report": []}  # of successful runs
        self._complete: dict[str, dict[float, Period]] = {"load": {}, "report": {}}  # by when they were due

    def replace(self, name: str, window: Period, rows: set[float], due: float) -> None:
        """Replace the rows of a window, in a run that was due at a time."""
        self.tables[name] = {row for row in self.tables[name] if not window.has(row)} | rows
        self._windows[name].append(window)
        self._complete[name].pop(due, None)  # a run with a corrected window declares the earlier one wrong
        if window.end <= due:
            self._complete[name][due] = window

    def check_windows(self, gaps: Mapping[str, Sequence[Period]], now: float) -> None:
        """Raise Broken unless the listed gaps are the time that lacks rows. A report needs only what its load has."""
        listed = [gap for of_job in gaps.values() for gap in of_job]
        for name, table in self.tables.items():
            starts = [window.start for window in self._windows[name]]
            judged = Period(min(starts, default=0), max(starts, default=0))
            needed = source_rows(now) if name == "load" else self.tables["load"]
            lost = [row for row in needed - table if judged.has(row) and not any(gap.has(row) for gap in listed)]
            if lost:
                rows = f"{len(lost)} rows from {_text(min(lost))} to {_text(max(lost))}"
                raise Broken(FALSE_GREEN, f"{name} lacks {rows}, which are not listed")
            for gap in gaps.get(name, ()):
                self._check_gap(name, gap)

    def _check_gap(self, name: str, gap: Period) -> None:
        rows = [row for row in source_rows(gap.end) if gap.has(row)]
        if rows and all(any(window.has(row) for window in self._complete[name].values()) for row in rows):
            raise Broken(FALSE_ALARM, f"{name} has loaded all of its gap from {_text(gap.start)} to {_text(gap.end)}")

    def check_batches(self) -> None:
        """Raise Broken unless each row of the cursor has reached the report."""
        if lost := self.tables["load"] - self.tables["report"]:
            raise Broken(FALSE_GREEN, f"report lacks {len(lost)} rows of the cursor since {_text(min(lost))}")
