"""The *seams* of a schedule: the time that it leaves out with its window, even if every tick runs.

The search goes week by week, and its results are shared by all jobs with the same interval and window. Most schedules
repeat each week, so one week stands for all in which the clocks do not change. All functions raise ValueError if a
schedule or window is not valid.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from typing import Final

from agent.jobspec.data_windows import last_where
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Timeline, WindowRule
from agent.jobspec.timing import schedules
from agent.jobspec.timing.cron import load_location
from agent.jobspec.window_lengths import fixed_window
from agent.util.time_sets import Period, Periods, common, union
from agent.util.timestamps import moment

DAY_MS: Final = 86_400_000
WEEK_MS: Final = 7 * DAY_MS
SEARCHED_MS: Final = 400 * DAY_MS  # how far the search goes back for a list, and ahead for a warning
TICKS_MAX: Final = 20_000  # that one search visits. That is almost two weeks of a job that is due each minute (P12)
_EACH_WEEK: Final = re.compile(r"@hourly|@daily|@midnight|@weekly|\S+ \S+ [*?] \* [^\s#Ll]+")


def window_of(timeline: Timeline, rule: WindowRule, tick_ms: int) -> Period:
    """Return the window of a regular tick of a timeline."""
    if not rule.is_incremental:
        return fixed_window(rule, tick_ms)
    regular = timeline.regular
    return regular.latest_ms(tick_ms - 1) or regular.previous_ms(tick_ms) or tick_ms, tick_ms


def cover_of(timeline: Timeline, rule: WindowRule, tick_ms: int, reloads_until_ms: int = END_MS) -> Period:
    """Return the time that a regular tick covers: its window up to its own time, or up to its last reload.

    The tick of 18:00 with the window "today" covers 00:00 to 18:00. With `lookback: 6h`, the tick of midnight loads it
    again, and it covers the whole day. No tick after `reloads_until_ms` reloads it.
    """
    start_ms, end_ms = window_of(timeline, rule, tick_ms)
    loaded_ms = tick_ms
    if rule.lookback_ms and tick_ms < end_ms:
        regular = timeline.regular
        last_reload_ms = regular.next_ms(tick_ms + rule.lookback_ms - 1) or END_MS
        loaded_ms = regular.latest_ms(max(tick_ms, min(last_reload_ms, reloads_until_ms))) or tick_ms
    return start_ms, max(start_ms, min(end_ms, loaded_ms))


def last_beginning_before(timeline: Timeline, rule: WindowRule, at_ms: int) -> int:
    """Return the last tick whose window begins before a time, or BEGINNING_MS. The timeline has one window."""
    if rule.is_incremental:
        latest_ms = timeline.next_ms(at_ms) or at_ms
    else:
        lag_ms = at_ms - window_of(timeline, rule, at_ms)[0]
        latest_ms = min(at_ms + 2 * max(lag_ms, 0) + _unit_ms(rule), END_MS)
    return last_where(timeline, lambda tick_ms: window_of(timeline, rule, tick_ms)[0] < at_ms, latest_ms)


def _unit_ms(rule: WindowRule) -> int:
    """Return a time that is longer than the unit to which a window is truncated."""
    units = rule.spec.size + rule.spec.truncate_to
    if "y" in units:
        return 370 * DAY_MS
    if _counts_months(rule):
        return 5 * WEEK_MS
    return WEEK_MS + DAY_MS if "w" in units else 2 * DAY_MS


def _counts_months(rule: WindowRule) -> bool:
    """Return whether a window has months or years, which differ in length."""
    spec = rule.spec
    units = spec.size + spec.offset + spec.shift_by + spec.truncate_to
    return "M" in units or "y" in units


@dataclass(frozen=True, eq=False)  # caches find it by identity, which is faster
class Pattern:
    """An interval with a window, whatever the dates of the schedule. Make it with `pattern_of`."""

    schedule: ScheduleSpec
    rule: WindowRule

    @cached_property
    def timeline(self) -> Timeline:
        """Its ticks."""
        return Timeline.of(self.schedule)

    def seams(self, start_ms: int, end_ms: int) -> Periods:
        """Return its seams within a period. If that has too many ticks, only its last weeks are searched."""
        if self.rule.is_incremental or start_ms >= end_ms:
            return ()
        last_week = (end_ms - 1) // WEEK_MS
        found = _seams_of_weeks(self, max(start_ms, 0) // WEEK_MS, last_week)
        return found and common(found, ((start_ms, end_ms),))

    def first_seam(self, start_ms: int, end_ms: int) -> Period | None:
        """Return the first seam that begins within a period, or None. If that has too many ticks, the search ends."""
        if self.rule.is_incremental:
            return None
        first_week = start_ms // WEEK_MS
        weeks = range(first_week, end_ms // WEEK_MS + 1)[: self.weeks_max(first_week)]
        for week in weeks:
            if self.of_week(week):
                # A seam can reach into other weeks.
                whole = _seams_of_weeks(self, week - 1, week + 1)
                found = next((seam for seam in whole if start_ms <= seam[0] < end_ms), None)
                if found is not None:
                    return found
        return None

    def weeks_max(self, week: int) -> int:
        """Return how many weeks one search may visit around a week."""
        ticks = self.timeline.count(week * WEEK_MS, (week + 1) * WEEK_MS)
        if ticks <= TICKS_MAX and self._repeats_each_week:
            return TICKS_MAX
        return TICKS_MAX // max(ticks, 1)

    def of_week(self, week: int) -> Periods:
        """Return its seams in one week. Weeks are counted from the epoch."""
        clocks = self._steady_clocks(week)
        if clocks is None:
            return _searched(self, week)
        model_week = self._model_weeks.setdefault(clocks, week)
        shift_ms = (week - model_week) * WEEK_MS
        return tuple((start_ms + shift_ms, end_ms + shift_ms) for start_ms, end_ms in _searched(self, model_week))

    @cached_property
    def _model_weeks(self) -> dict[tuple[float | None, ...], int]:
        """The week that stands for all with the same offsets of the clocks."""
        return {}

    @cached_property
    def _repeats_each_week(self) -> bool:
        return bool(_EACH_WEEK.fullmatch(self.schedule.interval)) and not _counts_months(self.rule)

    @cached_property
    def _reach_weeks(self) -> int:
        """How far the ticks that decide about the seams of a week can be from it."""
        probe_ms = 2600 * WEEK_MS  # any time will do
        distance_ms = max(abs(probe_ms - edge_ms) for edge_ms in window_of(self.timeline, self.rule, probe_ms))
        return (distance_ms + self.rule.lookback_ms) // WEEK_MS + 2

    def _steady_clocks(self, week: int) -> tuple[float | None, ...] | None:
        """Return the offsets of its time zones around a week, or None if no other week can stand for that one."""
        if not self._repeats_each_week:
            return None
        offsets = (
            _steady_offset_s(self.schedule.location, week, self._reach_weeks),
            _steady_offset_s(self.rule.spec.location or "UTC", week, self._reach_weeks),
        )
        return None if None in offsets else offsets


@lru_cache(maxsize=4096)
def pattern_of(schedule: ScheduleSpec, rule: WindowRule) -> Pattern:
    """Return the pattern of a schedule with a window. Equal ones share one object."""
    anchor = schedule.start_date if schedules.is_anchored(schedule.interval) else ""
    endless = replace(schedule, start_date=anchor, end_date="", after="")
    return Pattern(schedule, rule) if endless == schedule else pattern_of(endless, rule)


@lru_cache(maxsize=4096)
def _seams_of_weeks(pattern: Pattern, first_week: int, last_week: int) -> Periods:
    first_week = max(first_week, last_week + 1 - pattern.weeks_max(last_week))
    return union(*map(pattern.of_week, range(first_week, last_week + 1)))


@lru_cache(maxsize=16_384)
def _searched(pattern: Pattern, week: int) -> Periods:
    """Return the seams of one week, from the windows of its ticks."""
    timeline = pattern.timeline
    week_start_ms = week * WEEK_MS
    week_end_ms = week_start_ms + WEEK_MS
    first_ms = last_beginning_before(timeline, pattern.rule, week_start_ms + 1)
    found: list[Period] = []
    covered_ms: int | None = None
    for tick_ms in timeline.within(max(first_ms - 1, BEGINNING_MS), END_MS):
        start_ms, end_ms = cover_of(timeline, pattern.rule, tick_ms)
        if covered_ms is not None and covered_ms < start_ms:
            found.append((covered_ms, start_ms))
        covered_ms = max(end_ms, covered_ms or end_ms)
        if covered_ms >= week_end_ms:
            break
    return common(union(found), ((week_start_ms, week_end_ms),))


@lru_cache(maxsize=16_384)
def _steady_offset_s(location: str, week: int, reach_weeks: int) -> float | None:
    """Return the offset of a time zone around a week, or None if its clocks change then."""
    zone = load_location(location)
    times = (moment(at * WEEK_MS).astimezone(zone) for at in range(week - reach_weeks, week + reach_weeks + 2))
    offsets = {offset.total_seconds() for at in times if (offset := at.utcoffset()) is not None}
    return offsets.pop() if len(offsets) == 1 else None
