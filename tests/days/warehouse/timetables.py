"""The ticks of the few kinds of intervals that the model uses, computed as docs/schedules.md describes them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from functools import cached_property
from itertools import pairwise
from typing import Any, Final
from zoneinfo import ZoneInfo

SECOND: Final = 1000  # all times of the model are milliseconds since the epoch
MINUTE: Final = 60 * SECOND
HOUR: Final = 60 * MINUTE
DAY: Final = 24 * HOUR
DAYS: Final = range(-7, 90)  # around the start_date, with all ticks that a simulation reaches


def ms_of(at: datetime | str) -> int:
    """Return the time of a datetime, or of a text in RFC 3339."""
    return round(1000 * (datetime.fromisoformat(at) if isinstance(at, str) else at).timestamp())


def moment(at_ms: int, zone: str = "UTC") -> datetime:
    """Return a time on the clock of a zone."""
    return datetime.fromtimestamp(at_ms / 1000, UTC).astimezone(ZoneInfo(zone))


def rfc3339(at_ms: int) -> str:
    """Return a time as the API takes it."""
    return f"{moment(at_ms):%Y-%m-%dT%H:%M:%SZ}"


def short(at_ms: int) -> str:
    """Return a time for a story, in UTC."""
    return f"{moment(at_ms):%m-%d %H:%M}"


@dataclass(frozen=True)
class Timetable:
    """When a job is due.

    Attributes:
        hours, minute: the times of day. None of them is in the hours in which clocks change.
        every_h: in their place, the hours between two ticks.
        listed: whether the file has a cron expression for each hour.
    """

    start: date
    hours: tuple[int, ...] = ()
    minute: int = 0
    every_h: int = 0
    workdays: bool = False
    listed: bool = False
    zone: str = "UTC"
    days_off: tuple[date, ...] = ()
    end: date | None = None

    def _at(self, day: date, hour: int = 0, minute: int = 0) -> int:
        return ms_of(datetime.combine(day, time(hour, minute), ZoneInfo(self.zone)))

    @cached_property
    def times(self) -> list[int]:
        """All times of the interval, also outside the dates."""
        if self.every_h:
            begin = self._at(self.start)
            return list(range(begin, begin + DAYS.stop * DAY, self.every_h * HOUR))
        days = (self.start + timedelta(days=number) for number in DAYS)
        working = (day for day in days if day not in self.days_off and not (self.workdays and day.weekday() > 4))
        return [self._at(day, hour, self.minute) for day in working for hour in self.hours]

    @cached_property
    def ticks(self) -> list[int]:
        """The times whose predecessor lies between 00:00 of both dates."""
        first, last = self._at(self.start), self._at(self.end) if self.end else self.times[-1]
        return [tick for before, tick in pairwise(self.times) if first <= before <= last]

    def written(self) -> dict[str, Any]:
        """Return the block `schedule` of a job file."""
        groups = [(hour,) for hour in self.hours] if self.listed else [self.hours]
        days = "MON-FRI" if self.workdays else "*"
        crons = [f"{self.minute} {','.join(map(str, hours))} * * {days}" for hours in groups]
        interval = f"@every {self.every_h}h" if self.every_h else crons if self.listed else crons[0]
        block: dict[str, Any] = {"start_date": str(self.start), "interval": interval}
        if self.zone != "UTC":
            block["location"] = self.zone
        if self.days_off:
            block["except"] = [str(day) for day in self.days_off]
        if self.end:
            block["end_date"] = str(self.end)
        return block
