"""The oracle of the stories about gaps. It knows rows and windows, but no ticks, and imports nothing of prime."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from tests.days.data import DAY, Period, Rows, Table, derived, loaded, source_times
from tests.days.search.stories import FALSE_ALARM, FALSE_GREEN, Broken, date_of


def _text(at: float) -> str:
    return f"{date_of(int(at // DAY))} {int(at % DAY):02}:{at % 1 * 60:02.0f}"


class Tables:
    """The tables of the load and the report."""

    def __init__(self) -> None:
        self.tables = {"load": Table(), "report": Table()}
        self._windows: dict[str, list[Period]] = {"load": [], "report": []}  # of successful runs
        self._complete: dict[str, dict[float, Period]] = {"load": {}, "report": {}}  # by when they were due

    def replace(self, name: str, window: Period, rows: Rows, due: float, file: str = "") -> None:
        """Replace the rows of a window, or else a whole file, in a run that was due at a time."""
        if file:
            self.tables[name].overwrite(rows, partition=file)
        else:
            self.tables[name].overwrite(rows, window)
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
            needed = source_times(0, now) if name == "load" else self.tables["load"].times()
            lost = [
                row for row in needed - table.times() if judged.has(row) and not any(gap.has(row) for gap in listed)
            ]
            if lost:
                rows = f"{len(lost)} rows from {_text(min(lost))} to {_text(max(lost))}"
                raise Broken(FALSE_GREEN, f"{name} lacks {rows}, which are not listed")
            for gap in gaps.get(name, ()):
                self._check_gap(name, gap)

    def check_versions(self, gaps: Mapping[str, Sequence[Period]], revision: int) -> None:
        """Raise Broken if a row outside the listed gaps is duplicated, or comes from an older revision of the load."""
        listed = [gap for of_job in gaps.values() for gap in of_job]
        current = loaded("load", revision)
        for name, expected in (("load", current), ("report", derived("report", 1, [current]))):
            for time, version in self.tables[name].read().items():
                if version != expected and not any(gap.has(time) for gap in listed):
                    raise Broken(FALSE_GREEN, f"{name} has {version} at {_text(time)}, not {expected}")

    def _check_gap(self, name: str, gap: Period) -> None:
        rows = source_times(*gap)
        if rows and all(any(window.has(row) for window in self._complete[name].values()) for row in rows):
            raise Broken(FALSE_ALARM, f"{name} has loaded all of its gap from {_text(gap.start)} to {_text(gap.end)}")

    def check_batches(self) -> None:
        """Raise Broken unless each row of the cursor has reached the report."""
        if lost := self.tables["load"].times() - self.tables["report"].times():
            raise Broken(FALSE_GREEN, f"report lacks {len(lost)} rows of the cursor since {_text(min(lost))}")
