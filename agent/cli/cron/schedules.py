"""Reads a schedule as Debian's cron does, and writes one that gives prime the same run times.

cron differs from prime in two rules. If either day field starts with `*`, a day must match both fields instead of one.
And when the clocks change, a schedule whose minute or hour starts with `*` simply follows the new clock, while any
other makes up for skipped times at once, and does not repeat times.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise, takewhile
from typing import Final, NamedTuple

from agent.cli.cron.errors import StaysInCron
from agent.jobspec.timing import cron

_MINUTE: Final = timedelta(minutes=1)
_MINUTES_PER_DAY: Final = 24 * 60
_AROUND_CHANGE: Final = timedelta(hours=3)  # no zone moves its clocks further
_MACROS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_ENTRY: Final = re.compile(r"(?P<schedule>@[^ \t]+|[0-9*~][^ \t]*(?:[ \t]+[^ \t]+){4})[ \t]+(?P<command>[^ \t].*)")
_EXTRA_FIELD: Final = re.compile(r"(?i:[0-9*?,/-]|sun|mon|tue|wed|thu|fri|sat)+[ \t]")
_ITEM: Final = re.compile(r"(?:\*|(?P<low>\w+)-(?P<high>\w+))(?:/(?P<step>[0-9]{1,4}))?|(?P<only>\w+)")


class _Field(NamedTuple):
    name: str
    low: int
    high: int
    names: tuple[str, ...] = ()


_FIELDS: Final = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day of month", 1, 31),
    _Field("month", 1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")),
    _Field("day of week", 0, 7, ("sun", "mon", "tue", "wed", "thu", "fri", "sat")),
)


class ClockDifference(NamedTuple):
    """The starts around one change of the clocks that only cron has, and those that only prime has."""

    change: datetime
    only_cron: list[datetime]
    only_prime: list[datetime]


@dataclass(frozen=True, slots=True)
class CronSchedule:
    """The schedule of a crontab entry.

    Attributes:
        expression: the equivalent for prime.
        days, weekdays: a date must match one of them. None does not restrict the date. Sunday is 0.
        follows_clock: the minute or the hour starts with `*`.
    """

    expression: str
    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int] | None
    months: frozenset[int]
    weekdays: frozenset[int] | None
    follows_clock: bool

    @property
    def shortest_interval_minutes(self) -> int:
        """The shortest time between two runs, or a day if that is shorter."""
        times = sorted(hour * 60 + minute for hour in self.hours for minute in self.minutes)
        return min(later - earlier for earlier, later in pairwise([*times, times[0] + _MINUTES_PER_DAY]))

    def clock_differences(self, zone: str, begin: datetime, end: datetime) -> Iterator[ClockDifference]:
        """Yield each change of a zone's clocks in a period at which cron and prime start the command differently."""
        ticks = cron.parse(self.expression, location=zone)
        for change in cron.clock_changes(zone, begin, end):
            first, last = change - _AROUND_CHANGE, change + _AROUND_CHANGE
            in_cron = Counter(self._starts(zone, first, last))
            in_prime = Counter(takewhile(last.__ge__, ticks.iter(first)))
            if in_cron != in_prime:
                yield ClockDifference(change, [*(in_cron - in_prime).elements()], [*(in_prime - in_cron).elements()])

    def _starts(self, zone: str, after: datetime, last: datetime) -> Iterator[datetime]:
        """Yield the times at which cron starts the command. A time repeats if cron makes up for several runs."""
        location = cron.load_location(zone)
        handled = after.astimezone(location).replace(tzinfo=None)
        for minutes in range(1, (last - after) // _MINUTE + 1):
            now = after + minutes * _MINUTE
            wall_clock = now.astimezone(location).replace(tzinfo=None)
            if self.follows_clock and self._matches(wall_clock):
                yield now
            while not self.follows_clock and handled < wall_clock:
                handled += _MINUTE
                if self._matches(handled):
                    yield now

    def _matches(self, time: datetime) -> bool:
        if time.minute not in self.minutes or time.hour not in self.hours or time.month not in self.months:
            return False
        if self.days is None and self.weekdays is None:
            return True
        return time.day in (self.days or ()) or time.isoweekday() % 7 in (self.weekdays or ())


def split_entry(text: str) -> tuple[CronSchedule, str]:
    """Return an entry's schedule and the rest of its line. Raises StaysInCron."""
    entry = _ENTRY.fullmatch(text)
    if entry is None:
        raise StaysInCron("it is not a schedule followed by a command")
    if _EXTRA_FIELD.match(entry["command"]):
        hint = "cron would run the sixth field as the command; remove the seconds or the year"
        raise StaysInCron("its schedule has more than five fields", hint)
    return _read_schedule(entry["schedule"]), entry["command"]


def _read_schedule(text: str) -> CronSchedule:
    if text == "@reboot":
        raise StaysInCron("prime has no equivalent of @reboot", "leave it in cron, or make it a systemd service")
    if text.startswith("@") and text not in _MACROS:
        raise StaysInCron(f"cron has no schedule named {text}")
    words = _MACROS.get(text, text).split()
    if len(words) != len(_FIELDS):
        raise StaysInCron("its schedule contains an unusual space character", "retype the schedule")
    ranges = [[_read_item(field, item) for item in word.split(",")] for field, word in zip(_FIELDS, words, strict=True)]
    minutes, hours, all_days, months, all_weekdays = (frozenset[int]().union(*items) for items in ranges)
    days, weekdays = _restrictions(words, all_days, frozenset(day % 7 for day in all_weekdays))

    values = (minutes, hours, days, months, weekdays)
    expression = text if text in _MACROS else " ".join(map(_for_prime, words, ranges, values, strict=True))
    try:
        cron.parse(expression)
    except ValueError:
        raise StaysInCron("its date does not exist, so cron never runs it") from None
    follows_clock = words[0].startswith("*") or words[1].startswith("*")
    return CronSchedule(expression, minutes, hours, days, months, weekdays, follows_clock)


def _read_item(field: _Field, item: str) -> range:
    """Parse one item of a field's list: a value, or `*` or a range with an optional step."""
    found = _ITEM.fullmatch(item)
    if found is None or int(found["step"] or 1) == 0:
        raise _not_portable(field, item)
    low = _read_value(field, found["only"] or found["low"] or str(field.low))
    high = _read_value(field, found["only"] or found["high"] or str(field.high))
    if low > high:
        hint = "if it should run, split the range in two, as in 22-23,0-2"
        raise StaysInCron(f"the {field.name} range {item} is backwards, so cron never matches it", hint)
    return range(low, high + 1, int(found["step"] or 1))


def _read_value(field: _Field, text: str) -> int:
    if text.lower() in field.names:
        return field.low + field.names.index(text.lower())
    if not re.fullmatch(r"[0-9]{1,4}", text) or not field.low <= int(text) <= field.high:
        raise _not_portable(field, text)
    return int(text)


def _not_portable(field: _Field, item: str) -> StaysInCron:
    hint = f"use numbers from {field.low} to {field.high}, ranges and lists, or write the job by hand"
    return StaysInCron(f"cron rejects the {field.name} {item}, or reads it differently from prime", hint)


def _restrictions(
    words: list[str], days: frozenset[int], weekdays: frozenset[int]
) -> tuple[frozenset[int] | None, frozenset[int] | None]:
    """Return the days and weekdays of which a date must match one, with None for a field that does not matter."""
    has_all_days = len(days) == 31
    has_all_weekdays = len(weekdays) == 7
    must_match_both = words[2].startswith("*") or words[4].startswith("*")
    if not must_match_both:
        return (None, None) if has_all_days or has_all_weekdays else (days, weekdays)
    if not has_all_days and not has_all_weekdays:
        hint = "schedule the weekday only, and test the day of the month in the command"
        raise StaysInCron("cron runs it when both day fields match, and prime would when either does", hint)
    return None if has_all_days else days, None if has_all_weekdays else weekdays


def _for_prime(word: str, ranges: list[range], values: frozenset[int] | None) -> str:
    """Return a field as it was written, unless prime would reject or misread that."""
    if values is None:
        return "*"
    items = zip(word.split(","), ranges, strict=True)
    return ",".join(str(span.start) if "-" in item and len(span) == 1 else item for item, span in items)
