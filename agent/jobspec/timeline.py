"""The ticks of a job over all the timetables that it has had. Times are milliseconds since the epoch."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import islice
from typing import Final

from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.ticks import latest_tick, next_tick
from agent.jobspec.timing import schedules
from agent.jobspec.timing.cron import Schedule
from agent.util.timestamps import milliseconds, moment

BEGINNING_MS: Final = -1  # before all ticks
END_MS: Final = 253_339_228_800_000  # the year 9998, after all ticks
_BLOCK_TICKS: Final = 32  # a block of time has so many ticks, or up to twice as many, if they are evenly spaced
_BLOCK_MS_MAX: Final = 2**30  # twelve days, in case they are not


@dataclass(frozen=True, slots=True)
class Part:
    """A timetable with an interval, which is in force after one time and up to another."""

    spec: ScheduleSpec
    after_ms: int = BEGINNING_MS
    through_ms: int = END_MS

    @property
    def schedule(self) -> Schedule:
        """Its interval, without any bounds."""
        return schedules.schedule_of(self.spec.interval, self.spec.location, self.spec.start_date)

    def first_ms(self, after_ms: int) -> int | None:
        """Return its first tick later than a time, or None."""
        found = next_tick(self.spec, moment(max(after_ms, self.after_ms))) if after_ms < self.through_ms else None
        return None if found is None or milliseconds(found) > self.through_ms else milliseconds(found)

    def last_ms(self, at_ms: int) -> int | None:
        """Return its latest tick at or before a time, or None."""
        found = latest_tick(self.spec, moment(min(at_ms, self.through_ms))) if at_ms > self.after_ms else None
        return None if found is None or milliseconds(found) <= self.after_ms else milliseconds(found)

    def bounds(self, after_ms: int, through_ms: int) -> tuple[int, int] | None:
        """Return the first and the last of its ticks after one time and up to another, or None."""
        first_ms = self.first_ms(after_ms) if through_ms > self.after_ms else None
        last_ms = self.last_ms(through_ms) if first_ms is not None and first_ms <= through_ms else None
        return None if first_ms is None or last_ms is None else (first_ms, last_ms)

    def listed(self, after_ms: int, through_ms: int, at_most: int) -> list[int]:
        """Return its first ticks after one time and up to another. Many are put together from remembered blocks."""
        bounds = self.bounds(after_ms, through_ms)
        if bounds is None:
            return []
        at_ms, last_ms = bounds
        spec = self.spec
        if at_ms == last_ms:
            return [at_ms][:at_most]
        first = list(map(milliseconds, islice(schedules.within(self.schedule, *map(moment, bounds)), 3)))
        gap_ms = min(first[1] - first[0], first[-1] - first[-2])
        size_ms = min(1 << (_BLOCK_TICKS * gap_ms).bit_length(), _BLOCK_MS_MAX)
        anchor = spec.start_date if schedules.is_anchored(spec.interval) else ""
        found: list[int] = []
        while at_ms <= last_ms and len(found) < at_most:
            block, next_ms = _block(spec.interval, spec.location, anchor, at_ms - at_ms % size_ms, size_ms)
            found += block[bisect_left(block, at_ms) : bisect_right(block, last_ms)]
            at_ms = next_ms
        return found[:at_most]

    def before_ms(self, tick_ms: int) -> int:
        """Return where the data interval of a tick begins by this timetable alone."""
        return tick_ms - 1 if self.schedule.is_once else max(0, milliseconds(self.schedule.prev(moment(tick_ms))))


@lru_cache(maxsize=2048)
def _block(interval: str, location: str, anchor: str, first_ms: int, size_ms: int) -> tuple[tuple[int, ...], int]:
    """Return the ticks of an interval in a block of time, and the tick after them."""
    found: list[int] = []
    ticks = schedules.within(schedules.schedule_of(interval, location, anchor), moment(first_ms), moment(END_MS))
    while (tick_ms := milliseconds(next(ticks, moment(END_MS + size_ms)))) < first_ms + size_ms:
        found.append(tick_ms)
    return tuple(found), tick_ms


@dataclass(frozen=True, slots=True)
class Timeline:
    """The timetables of a job, oldest first and without overlap. Its methods raise ValueError if one is not valid."""

    parts: tuple[Part, ...] = ()

    @staticmethod
    def of(spec: ScheduleSpec) -> Timeline:
        """Return the timeline of a job that has always had this schedule."""
        return Timeline((Part(replace(spec, after="") if spec.after else spec),) if spec.interval else ())

    @property
    def through_ms(self) -> int:
        """The time after which the job has no timetable."""
        return self.parts[-1].through_ms if self.parts else BEGINNING_MS

    @property
    def location(self) -> str:
        """The time zone of its last timetable."""
        return self.parts[-1].spec.location if self.parts else "UTC"

    def next_ms(self, after_ms: int) -> int | None:
        """Return the first tick later than a time, or None."""
        return next((found for part in self.parts if (found := part.first_ms(after_ms)) is not None), None)

    def latest_ms(self, at_ms: int) -> int | None:
        """Return the latest tick at or before a time, or None."""
        return next((found for part in reversed(self.parts) if (found := part.last_ms(at_ms)) is not None), None)

    def previous_ms(self, tick_ms: int) -> int | None:
        """Return the tick before a tick. None: the time is no tick.

        For the first one it is the start of its data interval, or of its part if that is later. An earlier start_date
        can add ticks to the part before.
        """
        part = next((part for part in self.parts if part.last_ms(tick_ms) == tick_ms), None)
        if part is None:
            return None
        found = self.latest_ms(tick_ms - 1)
        return max(part.before_ms(tick_ms), part.after_ms) if found is None else found

    def bounds(self, after_ms: int, through_ms: int) -> tuple[int, int] | None:
        """Return the first and the last tick after one time and up to another, or None."""
        first_ms = self.next_ms(after_ms) if after_ms < through_ms else None
        last_ms = self.latest_ms(through_ms) if first_ms is not None and first_ms <= through_ms else None
        return None if first_ms is None or last_ms is None else (first_ms, last_ms)

    def listed(self, after_ms: int, through_ms: int, at_most: int) -> tuple[int, ...]:
        """Return the first ticks after one time and up to another. Repeated calls for nearby times cost little."""
        found: list[int] = []
        for part in self.parts:
            found += part.listed(after_ms, through_ms, at_most - len(found))
        return tuple(found)

    def within(self, after_ms: int, through_ms: int, *, reverse: bool = False) -> Iterator[int]:
        """Yield the ticks after one time and up to another, in order. reverse: the last one first."""
        ordered_parts = reversed(self.parts) if reverse else self.parts
        for part in ordered_parts:
            if (bounds := part.bounds(after_ms, through_ms)) is not None:
                yield from map(milliseconds, schedules.within(part.schedule, *map(moment, bounds), reverse=reverse))

    def count(self, after_ms: int, through_ms: int) -> int:
        """Return the number of ticks after one time and up to another, without visiting each."""
        found = ((part, part.bounds(after_ms, through_ms)) for part in self.parts)
        return sum(part.schedule.count(*map(moment, bounds)) for part, bounds in found if bounds is not None)

    def extent(self, after_ms: int, through_ms: int) -> tuple[int, int, int] | None:
        """Return the first and the last tick after one time and up to another, and their number. None: it has none."""
        first_ms = self.next_ms(after_ms)
        if first_ms is None or first_ms > through_ms:
            return None
        last_ms = first_ms if first_ms == through_ms else self.latest_ms(through_ms) or first_ms
        return first_ms, last_ms, 1 if first_ms == last_ms else self.count(after_ms, through_ms)

    def cut(self, after_ms: int, through_ms: int) -> Iterator[Part]:
        """Yield its parts as far as they are in force after one time and up to another."""
        for part in self.parts:
            if max(after_ms, part.after_ms) < min(through_ms, part.through_ms):
                yield Part(part.spec, max(after_ms, part.after_ms), min(through_ms, part.through_ms))

    def overlaid(self, part: Part) -> Timeline:
        """Return the timeline in which another timetable is in force for its time."""
        return Timeline((*self.cut(BEGINNING_MS, part.after_ms), part, *self.cut(part.through_ms, END_MS)))


def reaching_back(parts: Iterable[Part]) -> Timeline:
    """Return the timeline of some parts, in which the first one reaches back to the earliest start_date of any."""
    found = list(parts)
    if found and found[0].after_ms == BEGINNING_MS:
        for later in found[1:]:
            first = found[0]
            if not later.spec.start_date or later.spec.start_date >= first.spec.start_date:
                continue
            if not schedules.is_anchored(first.spec.interval):
                found[0] = replace(first, spec=replace(first.spec, start_date=later.spec.start_date))
                continue
            tick_ms = first.first_ms(BEGINNING_MS)
            begins_ms = first.through_ms if tick_ms is None else first.before_ms(tick_ms)
            found[:1] = [Part(later.spec, BEGINNING_MS, begins_ms), replace(first, after_ms=begins_ms)]
    return Timeline(tuple(found))
