"""One tick of a job, and the two forms of a range of scheduled times. Times are milliseconds since the epoch."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from agent.jobspec.timeline import Timeline
from agent.lineage.job_keys import path_of
from agent.runtable.indexes.dependencies import JobKey


class Tick(NamedTuple):
    """One scheduled time of a job."""

    project: str
    job: str
    tick_ms: int

    @property
    def key(self) -> JobKey:
        """Its job, as the project and the name."""
        return self.project, self.job

    @property
    def path(self) -> str:
        """Its job, as `project/job`."""
        return path_of(self.key)


class TimeSpan(NamedTuple):
    """The times after one time, up to and including another. Tick records store this form, because it leaves no gaps.

    The daily ticks of 3 and 4 March are those after the tick of 2 March, and through that of 4 March.
    """

    after_ms: int
    through_ms: int


class Stretch(NamedTuple):
    """The times from a first to a last one, both included. Requests and plans use this form."""

    first_ms: int
    last_ms: int

    def has(self, tick_ms: int) -> bool:
        """Return whether a time is in the stretch."""
        return self.first_ms <= tick_ms <= self.last_ms

    def as_span(self) -> TimeSpan:
        """Return the same times in the form that timelines and tick records take."""
        return TimeSpan(self.first_ms - 1, self.last_ms)


def merge_overlapping(periods: Iterable[Stretch]) -> list[Stretch]:
    """Return periods in order, joined where they overlap: March 1 to 5 and March 4 to 9 become March 1 to 9."""
    merged: list[Stretch] = []
    for period in sorted(periods):
        if merged and period.first_ms <= merged[-1].last_ms:
            earlier = merged[-1]
            merged[-1] = Stretch(earlier.first_ms, max(earlier.last_ms, period.last_ms))
        else:
            merged.append(period)
    return merged


def joined_ranges(ranges: Iterable[Stretch], timeline: Timeline) -> list[Stretch]:
    """Return ranges with those joined that have no tick between them."""
    joined: list[Stretch] = []
    for ticks in ranges:
        if joined and timeline.next_ms(joined[-1].last_ms) == ticks.first_ms:
            joined[-1] = Stretch(joined[-1].first_ms, ticks.last_ms)
        else:
            joined.append(ticks)
    return joined


def intersection(periods: Iterable[Stretch], others: Sequence[Stretch]) -> list[Stretch]:
    """Return the times that lie in both lists: March 1 to 5 and March 4 to 9 give March 4 to 5."""
    common: list[Stretch] = []
    for period in periods:
        for other in others:
            first_ms = max(period.first_ms, other.first_ms)
            last_ms = min(period.last_ms, other.last_ms)
            if first_ms <= last_ms:
                common.append(Stretch(first_ms, last_ms))
    return common
