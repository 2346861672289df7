"""The five fields of a cron expression, and the local times they match.

A match is the midnight of an allowed day plus an allowed time of the day. Both come from sorted tables: one per year
and one per expression.

This module only knows a wall clock that never changes. `cron.py` handles time zones. Local times have the
tzinfo UTC here, whatever their zone. So the offset alone leads from a local time to an instant.
"""

from __future__ import annotations

import calendar
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache, partial

_RESOLUTION = timedelta(microseconds=1)  # the resolution of datetime
_MINUTES_OF_DAY = tuple(timedelta(minutes=number) for number in range(24 * 60))  # all expressions share these

_LEAP_YEAR = 2000
_SUNDAY_AGAIN = 7  # the second number of Sunday


@dataclass(frozen=True, slots=True)
class Fields:
    """The values that the five fields allow, on a wall clock that never changes.

    Attributes:
        times: allowed times of the day (hour and minute), ascending.
        every_hour: whether all hours are allowed.
        months: allowed values.
        days: allowed days of the month; 0 means the last. None = the field does not restrict the day.
        weekdays: allowed (weekday, which), Sunday = 0. which: 0 = each, 1 to 5 = that one of the month, -1 = the last.
            None = the field does not restrict the day.
        near: days of the month of which the nearest workday (Monday to Friday) is allowed too; 0 means the last.
    """

    times: tuple[timedelta, ...]
    every_hour: bool
    months: frozenset[int]
    days: frozenset[int] | None
    weekdays: frozenset[tuple[int, int]] | None
    near: frozenset[int] = frozenset()

    def first(self, low: datetime, high: datetime) -> datetime | None:
        """Return the first match in [low, high)."""
        days = _days_of_year(low.year, self.months, self.days, self.weekdays, self.near)
        begun = bisect_right(days, low)
        if begun and (since := low - days[begun - 1]) <= self.times[-1]:
            found = days[begun - 1] + self.times[bisect_left(self.times, since)]
        elif begun < len(days):
            found = days[begun] + self.times[0]
        elif low.year < high.year:
            return self.first(datetime(low.year + 1, 1, 1, tzinfo=UTC), high)
        else:
            return None
        return found if found < high else None

    def last(self, low: datetime, high: datetime) -> datetime | None:
        """Return the last match in [low, high)."""
        days = _days_of_year(high.year, self.months, self.days, self.weekdays, self.near)
        begun = bisect_left(days, high)
        if begun and (since := high - days[begun - 1]) > self.times[0]:
            found = days[begun - 1] + self.times[bisect_left(self.times, since) - 1]
        elif begun > 1:
            found = days[begun - 2] + self.times[-1]
        elif low.year < high.year:
            return self.last(low, datetime(high.year, 1, 1, tzinfo=UTC) - _RESOLUTION)
        else:
            return None
        return found if found >= low else None

    def count(self, low: datetime, high: datetime) -> int:
        """Return the number of matches in [low, high), where `low` is not later than `high`."""
        years = range(low.year, high.year)
        days = sum(len(_days_of_year(year, self.months, self.days, self.weekdays, self.near)) for year in years)
        return days * len(self.times) + self._count_in_year(high) - self._count_in_year(low)

    def _count_in_year(self, until: datetime) -> int:
        """Return the number of matches in the year of `until` that are earlier."""
        days = _days_of_year(until.year, self.months, self.days, self.weekdays, self.near)
        begun = bisect_left(days, until)
        if not begun:
            return 0
        return (begun - 1) * len(self.times) + bisect_left(self.times, until - days[begun - 1])


@lru_cache(maxsize=1024)
def _days_of_year(
    year: int,
    months: frozenset[int],
    days: frozenset[int] | None,
    weekdays: frozenset[tuple[int, int]] | None,
    near: frozenset[int],
) -> tuple[datetime, ...]:
    """Return the midnights of a year's allowed days. If both day fields are given, one match is enough."""
    found = []
    for month in sorted(months):
        first, length = calendar.monthrange(year, month)
        workdays = {_workday_near(day, year, month) for day in near}
        for day in range(1, length + 1):
            weekday = (first + day) % 7
            which = {(weekday, 0), (weekday, (day + 6) // 7), (weekday, -1 if day + 7 > length else 0)}
            by_day = days is not None and (day in days or day in workdays or (day == length and 0 in days))
            by_weekday = weekdays is not None and not which.isdisjoint(weekdays)
            if by_day or by_weekday or (days is None and weekdays is None):
                found.append(datetime(year, month, day, tzinfo=UTC))
    return tuple(found)


def _workday_near(day: int, year: int, month: int) -> int | None:
    """Return the workday of a month that is nearest to a day. 0 means the last day. None: the month has no such day."""
    first, length = calendar.monthrange(year, month)
    if day > length:
        return None
    day = day or length
    weekday = (first + day - 1) % 7  # Monday = 0
    if weekday == 5:
        return day - 1 if day > 1 else day + 2
    if weekday == 6:
        return day + 1 if day < length else day - 2
    return day


@dataclass(frozen=True, slots=True)
class _Field:
    """One of the five fields: its name, its bounds (inclusive) and its names for values."""

    name: str
    low: int
    high: int
    names: tuple[str, ...] = ()

    @property
    def expected(self) -> str:
        if self.names == _WEEKDAYS:
            return "0-7 or SUN-SAT, 1#2 (the second Monday) or L5 (the last Friday), in lists, ranges and steps"
        extra = ", L (the last), 15W or LW (the nearest weekday)" if self.name == "day of month" else ""
        extra = f" or {self.names[0].upper()}-{self.names[-1].upper()}" if self.names else extra
        return f"{self.low}-{self.high}{extra}, in lists, ranges and steps"

    def number(self, text: str) -> int:
        """Parse one value, a number or a name."""
        if text in self.names:
            return self.names.index(text) + self.low
        high = _SUNDAY_AGAIN if self.names == _WEEKDAYS else self.high
        if not text.isdecimal() or not self.low <= int(text) <= high:
            raise _Fault("is out of range" if text.isdecimal() else "is invalid")
        return int(text)


_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_MINUTE = _Field("minute", 0, 59)
_HOUR = _Field("hour", 0, 23)
_DAY = _Field("day of month", 1, 31)
_MONTH = _Field("month", 1, 12, _MONTHS)
_WEEKDAY = _Field("day of week", 0, 6, _WEEKDAYS)
_FIELDS = (_MINUTE, _HOUR, _DAY, _MONTH, _WEEKDAY)

_ITEM = re.compile(r"(?P<low>\*|[a-z]+|[0-9]{1,4})(-(?P<high>[a-z]+|[0-9]{1,4}))?(/(?P<step>[0-9]{1,4}))?")
_NTH_ITEM = re.compile(r"(?P<days>[a-z0-9-]+)#(?P<which>[1-5])")
_LAST_ITEM = re.compile(r"l(?P<day>[0-7])")
_NEAR_ITEM = re.compile(r"(?P<day>l|0?[1-9]|[12][0-9]|3[01])w")


class _Fault(ValueError):
    """The problem of one item of a field. `_read` adds its place."""


def _given[T](values: set[T], word: str, other: str, *, free: set[T]) -> frozenset[T] | None:
    """Return the values of a day field, or None if the field does not restrict the day.

    A star does not restrict it. Neither does a range over everything if the other field's text has a star, as in
    croniter.
    """
    if word == "?" or "*" in word.split(",") or (values == free and "*" in other):
        return None
    return frozenset(values)


def _read[T](text: str, field: _Field, word: str, read_item: Callable[[str], Iterable[T]]) -> set[T]:
    values: set[T] = set()
    for item in word.split(","):
        try:
            values.update(read_item(item))
        except _Fault as fault:
            raise ValueError(f'cron "{text}": {field.name} "{item}" {fault}: expected {field.expected}') from None
    return values


def _range(field: _Field, item: str) -> Iterable[int]:
    """Parse `*`, `5`, `1-5`, `22-2` (over the end), each with a step: `*/15`, `10/15` (from 10 on), `1-5/2`."""
    match = _ITEM.fullmatch(item)
    if match is None or (match["low"] == "*" and match["high"]):
        raise _Fault("is invalid")
    step = int(match["step"] or 1)
    if step == 0:
        raise _Fault("has a step of 0")
    size = field.high - field.low + 1
    if match["low"] == "*":
        low, high = field.low, field.high
    else:
        low = field.number(match["low"])
        high = field.number(match["high"]) if match["high"] else field.high if match["step"] else low
        if match["high"] and low == high:  # one value to some programs, all values to others
            raise _Fault("is a range from a value to itself")
        if low == _SUNDAY_AGAIN and field is _WEEKDAY:
            low, high = 0, high % _SUNDAY_AGAIN
    if high < low:
        high += size
    return [(value - field.low) % size + field.low for value in range(low, high + 1, step)]


def _day_item(item: str) -> Iterable[int]:
    if item == "l":
        return [0]
    if item == "?":
        return []
    return _range(_DAY, f"{item[:-1]}31" if item.endswith("-l") else item)


def _near(word: str) -> tuple[str, frozenset[int]]:
    """Take the items such as `15w` and `lw` out of a day field. Return the others, and the days of these."""
    items = word.split(",")
    near = {item: match for item in items if (match := _NEAR_ITEM.fullmatch(item)) is not None}
    days = frozenset(0 if match["day"] == "l" else int(match["day"]) for match in near.values())
    return ",".join(item for item in items if item not in near) or "?", days


def _weekday_item(item: str) -> Iterable[tuple[int, int]]:
    if item == "?":
        return []
    last = _LAST_ITEM.fullmatch(item)
    if last is not None:
        return [(int(last["day"]) % 7, -1)]
    nth = _NTH_ITEM.fullmatch(item)
    if nth is not None:
        return [(weekday, int(nth["which"])) for weekday in _range(_WEEKDAY, nth["days"])]
    return [(weekday, 0) for weekday in _range(_WEEKDAY, item)]


@lru_cache(maxsize=4096)
def read_fields(text: str) -> Fields:
    """Parse the five fields of a cron expression. Schedules with the same text share the result.

    Raises:
        ValueError: the text is not valid, or no day of the calendar matches. The message names the field and what it
            accepts.
    """
    words = text.split()
    if len(words) != len(_FIELDS):
        names = ", ".join(field.name for field in _FIELDS)
        hint = "; remove the field for seconds or years" if len(words) > len(_FIELDS) else ""
        raise ValueError(f'cron "{text}" has {len(words)} fields: expected {len(_FIELDS)} ({names}){hint}')
    minute, hour, day, month, weekday = (word.lower() for word in words)
    months = _read(text, _MONTH, month, partial(_range, _MONTH))
    plain_days, near = _near(day)
    days = _given(_read(text, _DAY, plain_days, _day_item), plain_days, weekday, free={*range(1, 32)})
    if near and "*" not in plain_days.split(","):
        days = days or frozenset()
    weekdays = _given(_read(text, _WEEKDAY, weekday, _weekday_item), weekday, day, free={(n, 0) for n in range(7)})
    if weekdays is None and days is not None:
        longest = max(calendar.monthrange(_LEAP_YEAR, m)[1] for m in months)
        if min(days | near) > longest:
            raise ValueError(
                f'cron "{text}": day of month "{day}" never occurs in month "{month}": expected at most {longest}'
            )
    minutes = sorted(_read(text, _MINUTE, minute, partial(_range, _MINUTE)))
    hours = sorted(_read(text, _HOUR, hour, partial(_range, _HOUR)))
    return Fields(
        times=tuple(_MINUTES_OF_DAY[60 * h + m] for h in hours for m in minutes),
        every_hour=len(hours) == 24,
        months=frozenset(months),
        days=days,
        weekdays=weekdays,
        near=near if days is not None else frozenset(),
    )
