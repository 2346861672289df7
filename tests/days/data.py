"""The data model of all scenarios and searches in this folder. It imports nothing from prime.

A row has a time and a version. Times are hours since Monday, 2 March 2026. A version names everything that went into
the row: in `report.0(load.1+2)`, the report read a row that revision 1 of the load wrote after two source corrections.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import floor, inf
from typing import Final, NamedTuple

DAY, WEEK = 24, 168
ABSENT: Final = "absent"  # the version that a job reads where a row is missing

Rows = dict[float, str]  # versions by time


class Period(NamedTuple):
    """A half-open time range."""

    start: float
    end: float

    def has(self, time: float) -> bool:
        """Return whether a time is in the range."""
        return self.start <= time < self.end


ALL_TIME: Final = Period(-inf, inf)


class Table:
    """The output of one job. It can have partitions, such as one per `for_each` item or one file per day."""

    def __init__(self, rows: Mapping[float, str] | None = None) -> None:
        self._versions: dict[float, dict[str, str]] = {}  # by time, then by partition
        self.upsert(rows or {})

    def times(self, period: Period = ALL_TIME) -> set[float]:
        """Return the times that have a row."""
        return set(filter(period.has, self._versions))

    def copies(self, time: float) -> dict[str, str]:
        """Return a row's version in each partition that contains it."""
        return dict(self._versions.get(time, {}))

    def version(self, time: float) -> str:
        """Return what a downstream job reads for a time, across all partitions."""
        return "|".join(sorted(self.copies(time).values())) or ABSENT

    def read(self) -> Rows:
        """Return all rows, oldest first."""
        return {time: self.version(time) for time in sorted(self._versions)}

    def upsert(self, rows: Mapping[float, str], partition: str = "") -> None:
        """Write rows, replacing those with the same time in the same partition."""
        for time, version in rows.items():
            self._versions.setdefault(time, {})[partition] = version

    def delete(self, times: Iterable[float], partition: str = "") -> None:
        """Delete rows from a partition."""
        for time in self._versions.keys() & times:
            self._versions[time].pop(partition, None)
            if not self._versions[time]:
                del self._versions[time]

    def overwrite(self, rows: Mapping[float, str], period: Period = ALL_TIME, partition: str = "") -> None:
        """Replace a whole partition, or one period of it."""
        self.delete(self.times(period), partition)
        self.upsert(rows, partition)


def source_times(start: float, end: float) -> set[float]:
    """Return the times of an hourly source's rows. They arrive at a quarter to, when no window begins or ends."""
    times = (hour + 0.75 for hour in range(floor(start), floor(end) + 1))
    return set(filter(Period(start, end).has, times))


def loaded(job: str, code: int | str, corrections: int = 0) -> str:
    """Return the version of a row that a job copies from its source."""
    return f"{job}.{code}+{corrections}"


def derived(job: str, code: int | str, inputs: Iterable[str]) -> str:
    """Return the version of a row that a job computes from upstream rows with these versions."""
    return f"{job}.{code}({' '.join(inputs)})"


def copied(job: str, code: int, upstream: Table | None, window: Period, now: float) -> Rows:
    """Return the rows that a job finds in its window, either in an upstream table or in an hourly source."""
    if upstream is None:
        return dict.fromkeys(source_times(window.start, min(window.end, now)), loaded(job, code))
    return {time: derived(job, code, [upstream.version(time)]) for time in upstream.times(window)}


def to_output(rows: Rows) -> dict[str, str]:
    """Return rows as a JSON object, for a task's outputs."""
    return {str(float(time)): version for time, version in sorted(rows.items())}


def from_output(output: Mapping[str, str]) -> Rows:
    """Return the rows that `to_output` encoded."""
    return {float(time): version for time, version in output.items()}
