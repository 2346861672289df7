"""Schedules beyond one cron expression: several intervals at once, days without ticks, and listed times.

0 2 * * *; 30 14 * * FRI                 the ticks of both, each once
0 2 * * * except 2026-12-25 2026-12-26   without those on these days, by the clock of the schedule's location
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Protocol
from zoneinfo import ZoneInfo

from agent.jobspec.yaml_document import shorten

EXCEPT = " except "
EXCEPT_MAX = 1000  # days (P12)
PARTS_MAX = 20  # intervals (P12)
_RESOLUTION = timedelta(microseconds=1)
_ONE_DAY = timedelta(days=1)
_CHANGE_REACH = timedelta(hours=3)  # a clock change moves no tick by more, unless it skips a whole day


class NoTick(ValueError):
    """`@once` or a list of times has no tick in this direction."""


class Rule(Protocol):
    """Finds ticks. All instants are in UTC. `next` and `prev` raise ValueError if there is none."""

    def next(self, after: datetime) -> datetime: ...

    def prev(self, before: datetime) -> datetime: ...

    def count(self, first: datetime, last: datetime) -> int: ...


@dataclass(frozen=True, slots=True)
class UnionRule:
    """The ticks of several rules, each of which has cron fields on the clock of `zone`, or a fixed period."""

    rules: tuple[Rule, ...]
    zone: ZoneInfo

    def next(self, after: datetime) -> datetime:
        return min(rule.next(after) for rule in self.rules)

    def prev(self, before: datetime) -> datetime:
        return max(rule.prev(before) for rule in self.rules)

    def count(self, first: datetime, last: datetime) -> int:
        """Count day by day. Days without a clock change have the same ticks if each rule's first tick is the same."""
        found = 0
        by_first_ticks: dict[tuple[timedelta, ...], int] = {}
        start = first
        while start <= last:
            midnight = _start_of(start.astimezone(self.zone).date() + _ONE_DAY, self.zone)
            end = midnight if midnight > start else start + _CHANGE_REACH  # a clock can be set back over midnight
            if end <= last and self._is_plain_day(start, end):
                key = tuple(min(rule.next(start - _RESOLUTION), end) - start for rule in self.rules)
                if key not in by_first_ticks:
                    by_first_ticks[key] = self._visited(start, end)
                found += by_first_ticks[key]
            else:
                found += self._visited(start, min(end, last + _RESOLUTION))
            start = end
        return found

    def _is_plain_day(self, start: datetime, end: datetime) -> bool:
        before, after = (at.astimezone(self.zone).utcoffset() for at in (start - _CHANGE_REACH, end + _CHANGE_REACH))
        return end - start == _ONE_DAY and before == after

    def _visited(self, start: datetime, end: datetime) -> int:
        """Count the ticks from one time up to another by visiting each."""
        ticks = set()
        for rule in self.rules:
            at = start - _RESOLUTION
            while (at := rule.next(at)) < end:
                ticks.add(at)
        return len(ticks)


@dataclass(frozen=True, slots=True)
class ExceptRule:
    """The ticks of a rule without those on some days. days: sorted."""

    rule: Rule
    days: tuple[date, ...]
    zone: ZoneInfo

    def next(self, after: datetime) -> datetime:
        at = self.rule.next(after)
        while self._day(at) in self.days:
            at = self.rule.next(self._start(self._day(at) + _ONE_DAY) - _RESOLUTION)
        return at

    def prev(self, before: datetime) -> datetime:
        at = self.rule.prev(before)
        while self._day(at) in self.days:
            at = self.rule.prev(self._start(self._day(at)))
        return at

    def count(self, first: datetime, last: datetime) -> int:
        found = self.rule.count(first, last)
        for day in self.days:
            low = max(first, self._start(day))
            high = min(last, self._start(day + _ONE_DAY) - _RESOLUTION)
            found -= self.rule.count(low, high) if low <= high else 0
        return found

    def _day(self, at: datetime) -> date:
        return at.astimezone(self.zone).date()

    def _start(self, day: date) -> datetime:
        return _start_of(day, self.zone)


def _start_of(day: date, zone: ZoneInfo) -> datetime:
    """Return the first instant of a day. Where 00:00 does not exist, the day begins after the gap."""
    return datetime.combine(day, time(), zone).astimezone(UTC)


@dataclass(frozen=True, slots=True)
class ListRule:
    """Listed ticks, in order. The first is the start_date: as with cron, it only begins the first data interval."""

    times: tuple[datetime, ...]
    name: str = "schedule.times"  # in messages

    def next(self, after: datetime) -> datetime:
        if after >= self.times[-1]:
            raise NoTick(f"{self.name} has no tick after {after.isoformat()}")
        return self.times[bisect_right(self.times, after)]

    def prev(self, before: datetime) -> datetime:
        if before <= self.times[0]:
            raise NoTick(f"{self.name} has no tick before {before.isoformat()}")
        return self.times[bisect_left(self.times, before) - 1]

    def count(self, first: datetime, last: datetime) -> int:
        return bisect_right(self.times, last) - bisect_left(self.times, first)


def split(text: str) -> tuple[list[str], tuple[date, ...]]:
    """Return the intervals in a text and the days without ticks. Raises ValueError."""
    intervals, _, exceptions = text.partition(EXCEPT)
    parts = [part.strip() for part in intervals.split(";")]
    if not all(parts) or len(parts) > PARTS_MAX:
        raise ValueError(f"expected 1 to {PARTS_MAX} intervals, separated by ;")
    try:
        days = days_of(exceptions)
    except ValueError as error:
        raise ValueError(f'after "except": {error}') from error
    if len(days) > EXCEPT_MAX or (EXCEPT in text and not days):
        raise ValueError(f'after "except": expected 1 to {EXCEPT_MAX} days')
    return parts, days


def days_of(text: str) -> tuple[date, ...]:
    """Return the days in a text, sorted. Spaces or commas separate them. Raises ValueError."""
    days = set()
    for word in text.replace(",", " ").split():
        try:
            days.add(date.fromisoformat(word))
        except ValueError:
            raise ValueError(f"expected a valid date as YYYY-MM-DD, got {shorten(word)}") from None
    return tuple(sorted(days))
