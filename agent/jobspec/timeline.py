"""The ticks of a job over all the timetables and windows that it has had. Times are milliseconds since the epoch."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import lru_cache
from heapq import merge
from itertools import islice, pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec import UNSET, UnsetType

from agent.jobspec.jobspec import ScheduleSpec, WindowSpec
from agent.jobspec.ticks import latest_tick, next_tick
from agent.jobspec.timing import schedules
from agent.jobspec.timing.cron import Schedule
from agent.util.timestamps import milliseconds, moment

BEGINNING_MS: Final = -1  # before all ticks
END_MS: Final = 253_339_228_800_000  # the year 9998, after all ticks
FOLLOWED_MAX: Final = 100  # jobs that run after each other (P12)
_BLOCK_TICKS: Final = 32  # a block of time has so many ticks, or up to twice as many, if they are evenly spaced
_BLOCK_MS_MAX: Final = 2**30  # twelve days, in case they are not
_TICK_MS: Final = attrgetter("tick_ms")

Bounds = tuple[int, int]  # a first and a last tick


class WindowRule(NamedTuple):
    """What decides the period of a tick.

    Attributes:
        version: of the job spec, whose rules apply to the window.
        spec: the job's own window, or that of its preset.
        lookback_ms: for so long a tick is loaded again; 0 = it runs once.
    """

    version: int
    spec: WindowSpec
    lookback_ms: int = 0

    @property
    def is_incremental(self) -> bool:
        """Whether each run covers the time since the tick before."""
        spec = self.spec
        return self.version >= 3 and not (spec.size or spec.shift_by or spec.truncate_to)


class FormerWindow(NamedTuple):
    """The window of the ticks up to a time, since the entry before. rule: None = they have the present window."""

    through_ms: int
    rule: WindowRule | None


class Era(NamedTuple):
    """The regular ticks after one time and up to another. They have one window, so their periods advance with them."""

    after_ms: int
    through_ms: int
    rule: WindowRule


class AddedTick(NamedTuple):
    """A tick that a backfill has added, because no timetable had a tick with its data.

    Attributes:
        usual_ms: the time that the schedule would have given it. `tick_ms` is earlier if that time was taken.
        start_ms, end_ms: its window.
        location: the time zone on whose clock the days of that window begin.
    """

    tick_ms: int
    usual_ms: int
    start_ms: int
    end_ms: int
    location: str


@dataclass(frozen=True, slots=True)
class Part:
    """A timetable with an interval, which is in force after one time and up to another.

    `limits` keeps only the ticks after one time and up to another: those that overlap a partition key's dates.
    """

    spec: ScheduleSpec
    after_ms: int = BEGINNING_MS
    through_ms: int = END_MS
    limits: tuple[int, int] | UnsetType = UNSET

    @property
    def span(self) -> tuple[int, int]:
        """The times after which and up to which it has ticks."""
        if not self.limits:
            return self.after_ms, self.through_ms
        return max(self.after_ms, self.limits[0]), min(self.through_ms, self.limits[1])

    @property
    def schedule(self) -> Schedule:
        """Its interval, without any bounds."""
        return schedules.schedule_of(self.spec.interval, self.spec.location, self.spec.start_date)

    def first_ms(self, after_ms: int) -> int | None:
        """Return its first tick later than a time, or None."""
        begin_ms, end_ms = self.span
        found = _next_ms(self.spec, max(after_ms, begin_ms)) if after_ms < end_ms else None
        return None if found is None or found > end_ms else found

    def last_ms(self, at_ms: int) -> int | None:
        """Return its latest tick at or before a time, or None."""
        begin_ms, end_ms = self.span
        found = _latest_ms(self.spec, min(at_ms, end_ms)) if at_ms > begin_ms else None
        return None if found is None or found <= begin_ms else found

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


@lru_cache(maxsize=4096)
def _next_ms(spec: ScheduleSpec, after_ms: int) -> int | None:
    found = next_tick(spec, moment(after_ms))
    return None if found is None else milliseconds(found)


@lru_cache(maxsize=4096)
def _latest_ms(spec: ScheduleSpec, at_ms: int) -> int | None:
    found = latest_tick(spec, moment(at_ms))
    return None if found is None else milliseconds(found)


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
    """The ticks of a job. Its methods raise ValueError if a timetable is not valid.

    Attributes:
        parts: its timetables, oldest first and without overlap. Their ticks are the *regular* ones.
        added: its other ticks, oldest first.
        windows: the former windows of its regular ticks, oldest first. Later ticks have the present one.
    """

    parts: tuple[Part, ...] = ()
    added: tuple[AddedTick, ...] = field(default=(), hash=False)  # there can be thousands
    windows: tuple[FormerWindow, ...] = ()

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

    @property
    def regular(self) -> Timeline:
        """The timeline without its added ticks."""
        return Timeline(self.parts, (), self.windows) if self.added else self

    @property
    def limits(self) -> tuple[int, int] | None:
        """The limits of a member whose key has dates, or None."""
        return (self.parts and self.parts[-1].limits) or None

    @property
    def unlimited(self) -> Timeline:
        """The ticks that a member would have if its key had no dates."""
        return replace(self, parts=tuple(replace(part, limits=UNSET) for part in self.parts)) if self.limits else self

    def limited(self, after_ms: int, through_ms: int) -> Timeline:
        """Return the timeline with only the regular ticks after one time and up to another."""
        old_after_ms, old_through_ms = self.limits or (BEGINNING_MS, END_MS)
        limits = max(after_ms, old_after_ms), min(through_ms, old_through_ms)
        return replace(self, parts=tuple(replace(part, limits=limits) for part in self.parts))

    def added_within(self, after_ms: int, through_ms: int) -> tuple[AddedTick, ...]:
        """Return the added ticks after one time and up to another."""
        first = bisect_right(self.added, after_ms, key=_TICK_MS)
        return self.added[first : bisect_right(self.added, through_ms, key=_TICK_MS)]

    def added_at(self, tick_ms: int) -> AddedTick | None:
        """Return the added tick of a time, or None."""
        found = self.added and self.added_within(tick_ms - 1, tick_ms)
        return found[0] if found else None

    def due_ms(self, tick_ms: int) -> int:
        """Return the time by which a tick chooses its inputs: its own, or the usual one of an added tick."""
        added = self.added_at(tick_ms)
        return tick_ms if added is None else added.usual_ms

    def next_ms(self, after_ms: int) -> int | None:
        """Return the first tick later than a time, or None."""
        regular_ms = next((found for part in self.parts if (found := part.first_ms(after_ms)) is not None), None)
        earlier = self.added and self.added_within(after_ms, regular_ms or END_MS)
        return earlier[0].tick_ms if earlier else regular_ms

    def latest_ms(self, at_ms: int) -> int | None:
        """Return the latest tick at or before a time, or None."""
        regular_ms = next((found for part in reversed(self.parts) if (found := part.last_ms(at_ms)) is not None), None)
        later = self.added and self.added_within(regular_ms or BEGINNING_MS, at_ms)
        return later[-1].tick_ms if later else regular_ms

    def previous_ms(self, tick_ms: int) -> int | None:
        """Return the tick before a tick. None: the time is no tick.

        For the first one it is the start of its data interval, or of its part if that is later. An earlier start_date
        can add ticks to the part before.
        """
        part = next((part for part in self.parts if part.last_ms(tick_ms) == tick_ms), None)
        if part is None:
            return self.added_at(tick_ms) and (self.latest_ms(tick_ms - 1) or tick_ms - 1)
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
        if self.added:
            found = sorted((*found, *map(_TICK_MS, self.added_within(after_ms, through_ms))))[:at_most]
        return tuple(found)

    def within(self, after_ms: int, through_ms: int, *, reverse: bool = False) -> Iterator[int]:
        """Yield the ticks after one time and up to another, in order. reverse: the last one first."""
        regular = self._regular_within(after_ms, through_ms, reverse=reverse)
        if not self.added:
            return regular
        added = sorted(map(_TICK_MS, self.added_within(after_ms, through_ms)), reverse=reverse)
        return iter(merge(regular, added, reverse=reverse))

    def _regular_within(self, after_ms: int, through_ms: int, *, reverse: bool) -> Iterator[int]:
        ordered_parts = reversed(self.parts) if reverse else self.parts
        for part in ordered_parts:
            if (bounds := part.bounds(after_ms, through_ms)) is not None:
                yield from map(milliseconds, schedules.within(part.schedule, *map(moment, bounds), reverse=reverse))

    def count(self, after_ms: int, through_ms: int) -> int:
        """Return the number of ticks after one time and up to another, without visiting each."""
        found = ((part, part.bounds(after_ms, through_ms)) for part in self.parts)
        regular = sum(part.schedule.count(*map(moment, bounds)) for part, bounds in found if bounds is not None)
        return regular + len(self.added_within(after_ms, through_ms))

    def spans(self, regular: Iterable[Bounds], added: Iterable[int] = ()) -> list[Bounds]:
        """Return the unbroken series that have exactly the regular ticks within some bounds, and some added ticks.

        With the regular ticks from 1 to 5 March, an added tick on 3 March parts the series unless it is in `added`.
        """
        found: list[Bounds | None] = [(tick_ms, tick_ms) for tick_ms in added]
        for bounds in regular:
            first_ms, last_ms = bounds
            between = [tick.tick_ms for tick in self.added_within(first_ms, last_ms)]
            if not between:
                found.append(bounds)
                continue
            edges = [first_ms - 1, *between, last_ms + 1]
            found += (self.bounds(after_ms, before_ms - 1) for after_ms, before_ms in pairwise(edges))
        return self.joined(filter(None, found))

    def joined(self, spans: Iterable[Bounds]) -> list[Bounds]:
        """Return some series of ticks in order, joined where no other tick lies between them."""
        found: list[Bounds] = []
        for first_ms, last_ms in sorted(spans):
            if found and self.bounds(found[-1][1], first_ms - 1) is None:
                found[-1] = (found[-1][0], max(found[-1][1], last_ms))
            else:
                found.append((first_ms, last_ms))
        return found

    def eras(self, present: WindowRule) -> list[Era]:
        """Return the times in which the regular ticks have one window, oldest first. present: the job's window now."""
        found: list[Era] = []
        after_ms = BEGINNING_MS
        for through_ms, rule in (*self.windows, FormerWindow(END_MS, None)):
            if found and found[-1].rule == (rule or present):
                after_ms = found.pop().after_ms
            found.append(Era(after_ms, through_ms, rule or present))
            after_ms = through_ms
        return found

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
                yield Part(part.spec, max(after_ms, part.after_ms), min(through_ms, part.through_ms), part.limits)

    def overlaid(self, part: Part) -> Timeline:
        """Return the timeline in which another timetable is in force for its time."""
        return replace(self, parts=(*self.cut(BEGINNING_MS, part.after_ms), part, *self.cut(part.through_ms, END_MS)))


def reaching_back(parts: Iterable[Part], since_ms: int = BEGINNING_MS) -> Timeline:
    """Return the timeline of some parts, in which the first one reaches back to the earliest start_date of any.

    A part without a start extends nothing. If the first part has none but a later one does, then the first keeps only
    its ticks after `since_ms`, when the job was first applied, and the later start limits the time before that.
    """
    found = list(parts)
    if found and found[0].after_ms == BEGINNING_MS:
        for later in found[1:]:
            first = found[0]
            if later.spec.start_date == schedules.NO_START:
                continue
            if first.spec.start_date == schedules.NO_START and since_ms > BEGINNING_MS:
                begins_ms = min(since_ms, first.through_ms)
                found[:1] = [Part(later.spec, BEGINNING_MS, begins_ms), replace(first, after_ms=begins_ms)]
                continue
            if not later.spec.start_date or later.spec.start_date >= first.spec.start_date:
                continue
            if not schedules.is_anchored(first.spec.interval):
                found[0] = replace(first, spec=replace(first.spec, start_date=later.spec.start_date))
                continue
            tick_ms = first.first_ms(BEGINNING_MS)
            begins_ms = first.through_ms if tick_ms is None else first.before_ms(tick_ms)
            found[:1] = [Part(later.spec, BEGINNING_MS, begins_ms), replace(first, after_ms=begins_ms)]
    return Timeline(tuple(found))
