"""Which ticks of a job have the data of a period. Times are milliseconds since the epoch; periods lack their end."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from functools import lru_cache, partial
from itertools import chain, islice
from typing import Final
from zoneinfo import ZoneInfo

import msgspec

from agent.jobspec import intervals, window_lengths
from agent.jobspec.bundle import Bundle
from agent.jobspec.needed_ticks import PastKind, past_kind
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Era, Timeline, WindowRule
from agent.jobspec.timeline import Bounds as Bounds
from agent.jobspec.timing.cron import load_location
from agent.util.text import listed
from agent.util.time_sets import Period, Periods, union
from agent.util.timestamps import milliseconds, moment, timestamp

DAY_TICKS_MAX: Final = 1500  # the ticks of one day that are listed: those of each minute, if it has 25 hours (P12)
_DAY_MS: Final = 86_400_000
_SHORTEST_DAY_MS: Final = 23 * 3_600_000


class DataDays(msgspec.Struct, frozen=True):
    """The days of the data of a tick or of successive ticks, in the time zone of their window.

    - `label`: for people. `2026-12-14`, `2026-12-07..2026-12-13`, or `2026-12-14 05:00` for a window below a day.
    - `from`, `to`: the first and the last day, as a backfill takes them.
    """

    label: str
    first: date = msgspec.field(name="from")
    last: date = msgspec.field(name="to")


@dataclass(frozen=True, slots=True)
class DataWindows:
    """The windows of a job's ticks. Those of jobs with one window and schedule are equal. Methods raise ValueError.

    Attributes:
        has_length: whether the windows cover any time. If not, the job has no data of a period.
        kind: how the job treats its past.
        zone: on whose clock the days of its present window begin.
    """

    bundle: Bundle = field(compare=False)
    rule: Hashable
    timeline: Timeline
    has_length: bool
    kind: PastKind = field(compare=False)
    zone: ZoneInfo

    @staticmethod
    def of(bundle: Bundle, timeline: Timeline | None = None) -> DataWindows:
        """Return the windows of a job. timeline: its ticks, if they are not those of the bundle."""
        bundle = bundle.unbatched
        job = bundle.job
        spec = bundle.preset or bundle.job.task.window
        has_length = window_lengths.has_length(job, spec)
        by_schedule = not (spec and spec.location) and (window_lengths.is_incremental(job, spec) or not has_length)
        zone = load_location(job.schedule.location) if by_schedule else intervals.zone_of(bundle)
        rule = job.version, spec, job.schedule, bundle.timetables and bundle.timeline, bundle.interval
        return DataWindows(bundle, rule, timeline or bundle.timeline, has_length, past_kind(job, bundle.preset), zone)

    @property
    def latest(self) -> bool:
        """Whether the job needs only its latest tick."""
        return self.kind.closes_earlier

    def at(self, tick_ms: int) -> tuple[int, int]:
        """Return the period of a tick's data. Without a length it is the millisecond of the tick."""
        return _window(self, tick_ms) if self.has_length else (tick_ms, tick_ms + 1)

    @property
    def eras(self) -> list[Era]:
        """The times in which its regular ticks have one window, oldest first."""
        return self.bundle.timeline.eras(intervals.rule_of(self.bundle))

    def zone_at(self, tick_ms: int) -> ZoneInfo:
        """Return the time zone on whose clock the days of a tick begin."""
        if added := self.timeline.added_at(tick_ms):
            return load_location(added.location)
        return self.zone_of(intervals.rule_at(self.bundle, tick_ms)) if self.bundle.former_windows else self.zone

    def zone_of(self, rule: WindowRule) -> ZoneInfo:
        """Return the time zone of the present window or of a former one."""
        if rule == intervals.rule_of(self.bundle):
            return self.zone
        return load_location(self.bundle.job.schedule.location if rule.is_incremental else rule.spec.location)

    def days(self, tick_ms: int) -> tuple[date, date]:
        """Return the first and the last day of a tick's data."""
        start_ms, end_ms = self.at(tick_ms)
        zone = self.zone_at(tick_ms)
        first, last = (moment(at_ms).astimezone(zone).date() for at_ms in (start_ms, max(start_ms, end_ms - 1)))
        return first, last

    def data(self, first_ms: int, last_ms: int | None = None) -> DataDays | None:
        """Return the data of a tick, or of the ticks from one to another. None: the window has no length."""
        ticks = sorted((first_ms, first_ms if last_ms is None else last_ms), key=partial(_window, self))
        windows = [_window(self, tick_ms) for tick_ms in ticks]
        if any(start_ms == end_ms for start_ms, end_ms in windows):
            return None
        first_zone, last_zone = map(self.zone_at, ticks)
        start = moment(windows[0][0]).astimezone(first_zone)
        last_start = moment(windows[1][0]).astimezone(last_zone)
        end = moment(windows[1][1] - 1).astimezone(last_zone)
        is_short = all(end_ms - start_ms < _SHORTEST_DAY_MS for start_ms, end_ms in windows)
        ends = [f"{at:%Y-%m-%d %H:%M}" for at in (start, last_start)] if is_short else [start.date(), end.date()]
        return DataDays("..".join(dict.fromkeys(map(str, ends))), start.date(), end.date())

    def ticks_of_day(self, day: date) -> tuple[int, ...]:
        """Return the first DAY_TICKS_MAX ticks with data of a day, also those that are not due yet."""
        spans = self.spans_of_days(day, day, times_around(self, day, day)[1])
        ticks = (self.timeline.listed(first_ms - 1, last_ms, DAY_TICKS_MAX) for first_ms, last_ms in spans)
        return tuple(islice(chain.from_iterable(ticks), DAY_TICKS_MAX))

    def one_tick(self, day: date) -> int:
        """Return the only tick with data of a day. For a job without a schedule, return `on_demand_time`."""
        ticks = [(at_ms, data.label if (data := self.data(at_ms)) else "") for at_ms in self.ticks_of_day(day)]
        if ticks or self.bundle.job.schedule.text:
            return one_tick_of(self.bundle.job.name, day, ticks)
        if (at_ms := self.on_demand_time(day)) is None:
            raise ValueError(no_window_for(self.bundle.job.name, day))
        return at_ms

    def on_demand_time(self, day: date) -> int | None:
        """Return the earliest time whose window contains a whole day. None if there is none, or the job has a schedule.

        With `size: 1d`, that of 1 March is 2 March at 00:00.
        """
        if self.bundle.job.schedule.text:
            return None
        start_ms, end_ms = self.period(day, day)
        times_ms = range(*times_around(self, day, day), 1000)
        at_ms = times_ms.start + 1000 * bisect_left(times_ms, end_ms, key=lambda at_ms: self.at(at_ms)[1])
        window_start_ms, window_end_ms = self.at(at_ms)
        return at_ms if window_start_ms <= start_ms and end_ms <= window_end_ms else None

    def period(self, first: date, last: date) -> tuple[int, int]:
        """Return the period from one day to another, both included."""
        return period_of_days(first, last, self.zone)

    def periods_of(self, ticks: Bounds) -> Periods:
        """Return the time from the first to the last window of a series of ticks, for each era and added tick."""
        first_ms, last_ms = ticks
        found = [self.at(added.tick_ms) for added in self.timeline.added_within(first_ms - 1, last_ms)]
        for era in self.eras:
            bounds = self.timeline.regular.bounds(max(first_ms - 1, era.after_ms), min(last_ms, era.through_ms))
            if bounds is not None:
                found.append((self.at(bounds[0])[0], self.at(bounds[1])[1]))
        return union(found)

    def overlapping(self, start_ms: int, end_ms: int, until_ms: int) -> Bounds | None:
        """Return the first and the last tick up to a time whose windows overlap a period, or None.

        If the job's window has changed, a tick between the two may have other data.
        """
        spans = self.spans_overlapping(start_ms, end_ms, until_ms)
        return (spans[0][0], spans[-1][1]) if spans else None

    def spans_overlapping(self, start_ms: int, end_ms: int, until_ms: int) -> tuple[Bounds, ...]:
        """Return exactly the ticks up to a time whose windows overlap a period, as unbroken series in order."""
        return _overlapping(self, start_ms, end_ms, until_ms)

    def spans_of_days(self, first: date, last: date, until_ms: int) -> tuple[Bounds, ...]:
        """Return `spans_overlapping` for some days. For each tick they begin on the clock of its own window."""
        return _of_days(self, first, last, until_ms)


def period_of_days(first: date, last: date, zone: ZoneInfo) -> Period:
    """Return the period from one day to another, both included."""
    start, end = (datetime.combine(day, time(), zone) for day in (first, last + timedelta(days=1)))
    return milliseconds(start), milliseconds(end)


def data_of(windows: DataWindows | None, first_ms: int, last_ms: int | None = None) -> DataDays | None:
    """Return `DataWindows.data`, and None also if the windows are unknown or cannot be computed."""
    try:
        return None if windows is None else windows.data(first_ms, last_ms)
    except ValueError, OverflowError:  # a run with this window fails with the reason
        return None


def tick_words(windows: DataWindows | None, tick_ms: int) -> str:
    """Return how a sentence names a tick of a job with these windows."""
    return labelled(data_of(windows, tick_ms), tick_ms)


def labelled(data: DataDays | None, tick_ms: int) -> str:
    """Return a tick in words: `2026-12-14 (tick 2026-12-15T02:00:00Z)`, or only its time if it has no data."""
    return timestamp(tick_ms) if data is None else f"{data.label} (tick {timestamp(tick_ms)})"


def one_tick_of(job: str, day: date | str, ticks: Sequence[tuple[int, str]]) -> int:
    """Return the only one of the ticks of a day, which have their labels. Raises ValueError with the list."""
    if len(ticks) == 1:
        return ticks[0][0]
    if not ticks:
        raise ValueError(f"{job} has no tick that covers {day}; check its schedule, or pass a time with --at")
    names = [f"{timestamp(tick_ms)} ({label})" if label else timestamp(tick_ms) for tick_ms, label in ticks]
    raise ValueError(f"{job} has {len(ticks)} ticks that cover {day}; choose one with --at: {listed(names, 25)}")


def no_window_for(job: str, day: date) -> str:
    """Return why a job without a schedule cannot run for a day."""
    return f"{job} has no schedule, and no window that covers all of {day}; set the period with --from and --to"


def times_around(windows: DataWindows | None, first: date, last: date) -> Bounds:
    """Return two times between which all runs with data of some days are scheduled, also those that are no ticks."""
    start_ms, end_ms = (milliseconds(datetime.combine(day, time(), UTC)) for day in (first, last))
    margin_ms = 2 * _DAY_MS  # the last day itself, and any time zone
    if windows is not None:
        with suppress(ValueError, OverflowError):  # such runs have no data
            probes = start_ms, end_ms, windows.timeline.next_ms(end_ms + margin_ms) or end_ms
            margin_ms += 3 * max(abs(at_ms - edge_ms) for at_ms in probes for edge_ms in windows.at(at_ms))
    return max(0, start_ms - margin_ms), min(END_MS, end_ms + margin_ms)


@lru_cache(maxsize=4096)
def _window(windows: DataWindows, tick_ms: int) -> tuple[int, int]:
    interval = intervals.interval_of(windows.bundle, moment(tick_ms))
    return milliseconds(interval.start), milliseconds(interval.end)


@lru_cache(maxsize=4096)
def _overlapping(windows: DataWindows, start_ms: int, end_ms: int, until_ms: int) -> tuple[Bounds, ...]:
    return _search(windows, lambda _zone: (start_ms, end_ms), until_ms)


@lru_cache(maxsize=4096)
def _of_days(windows: DataWindows, first: date, last: date, until_ms: int) -> tuple[Bounds, ...]:
    return _search(windows, partial(period_of_days, first, last), until_ms)


def _search(windows: DataWindows, period_in: Callable[[ZoneInfo], Period], until_ms: int) -> tuple[Bounds, ...]:
    """Return the ticks up to a time whose windows overlap a period, which can depend on their time zone.

    Windows advance with their ticks only within an era, so each era and each added tick is searched on its own.
    """
    regular = []
    for era in windows.eras:
        due = era._replace(through_ms=min(era.through_ms, until_ms))
        if bounds := _search_era(windows, due, *period_in(windows.zone_of(era.rule))):
            regular.append(bounds)
    added = []
    periods: dict[str, Period] = {}
    for tick in windows.timeline.added_within(BEGINNING_MS, until_ms):
        if tick.location not in periods:
            periods[tick.location] = period_in(load_location(tick.location))
        start_ms, end_ms = periods[tick.location]
        own_start_ms, own_end_ms = (tick.start_ms, tick.end_ms) if windows.has_length else windows.at(tick.tick_ms)
        if own_start_ms < end_ms and start_ms < own_end_ms:
            added.append(tick.tick_ms)
    return tuple(windows.timeline.spans(regular, added))


def _search_era(windows: DataWindows, era: Era, start_ms: int, end_ms: int) -> Bounds | None:
    """Return the first and the last tick of an era whose windows overlap a period, or None."""
    timeline = windows.timeline.regular

    def begins_before_end(tick_ms: int) -> bool:
        return tick_ms <= era.after_ms or windows.at(tick_ms)[0] < end_ms

    def ends_before_start(tick_ms: int) -> bool:
        return tick_ms <= era.after_ms or windows.at(tick_ms)[1] <= start_ms

    last_ms = last_where(timeline, begins_before_end, era.through_ms)
    return timeline.bounds(last_where(timeline, ends_before_start, last_ms), last_ms)


def last_where(timeline: Timeline, holds: Callable[[int], bool], until_ms: int) -> int:
    """Return the last tick up to a time for which a condition holds, or BEGINNING_MS. It holds for all before it too.

    The tick is usually near, so the search goes back in growing steps before it bisects.
    """
    high_ms = until_ms + 1
    low_ms = timeline.latest_ms(until_ms) if until_ms >= 0 else None
    while low_ms is not None and not holds(low_ms):
        earlier_ms = low_ms - 1 - (until_ms - low_ms)
        high_ms, low_ms = low_ms, timeline.latest_ms(earlier_ms) if earlier_ms > 0 else None
    low_ms = BEGINNING_MS if low_ms is None else low_ms
    while (between := timeline.bounds(low_ms, high_ms - 1)) is not None:
        middle_ms = timeline.latest_ms(sum(between) // 2) or between[0]
        low_ms, high_ms = (middle_ms, high_ms) if holds(middle_ms) else (low_ms, middle_ms)
    return low_ms
