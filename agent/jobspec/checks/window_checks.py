"""The checks for windows that lose data or cover it twice, as they can when clocks change or months end.

A *seam* is where the windows of two ticks in a row meet. Only the seams around such dates are looked at, so the cost
does not depend on the number of ticks. A gap or an overlap is usual if the same seam has it a week earlier or later.
A job whose windows must cover all time is rejected for its first gap instead, usual or not (docs/design/gaps.md).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time, timedelta
from functools import cache, lru_cache
from typing import Final

from agent.jobspec import intervals, window_lengths
from agent.jobspec.bundle import Bundle
from agent.jobspec.coverage.advice import IF_MEANT, cure_of
from agent.jobspec.coverage.gaps import is_judged, period_words
from agent.jobspec.coverage.seams import SEARCHED_MS, pattern_of, window_of
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import ScheduleSpec, WindowSpec
from agent.jobspec.ticks import next_tick
from agent.jobspec.timeline import Timeline, WindowRule
from agent.jobspec.timing import cron, cron_sets, schedules, time_lists
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, timestamp

AHEAD: Final = timedelta(days=400)
SEAMS: Final = 4  # different windows that are looked at around a date
MONTHS: Final = (2, 3, 5)  # they follow months of 31, 28 or 29, and 30 days
_WEEK: Final = timedelta(weeks=1)
_SECOND: Final = timedelta(seconds=1)
_SHORTEST_DAY: Final = timedelta(hours=23)
_SHARE: Final = 0.9  # of a window's length. Ticks that are closer than that share a window on purpose
_GAP: Final = "gap"
_OVERLAP: Final = "overlap"


def window_problems(bundle: Bundle, now: datetime, file: str) -> list[Problem]:
    """Return the problems with the windows of a job's coming ticks. Raises nothing."""
    job = bundle.job
    spec = bundle.preset or bundle.job.task.window
    if not job.schedule.interval or window_lengths.is_incremental(job, spec):
        return []
    judged = is_judged(bundle)
    messages = _messages(job.schedule, job.version, spec or WindowSpec(), now.date(), with_gaps=not judged)
    problems = [Problem(file, 1, 1, "task.window", message, Severity.WARNING) for message in messages]
    if (
        judged
        and not job.behavior.expect_gaps
        and (gap := _coming_gap(job.schedule, intervals.rule_of(bundle), now.date()))
    ):
        problems.append(replace(gap, file=file))
    return problems


@lru_cache(maxsize=4096)
def _messages(
    schedule: ScheduleSpec, version: int, spec: WindowSpec, today: date, *, with_gaps: bool
) -> tuple[str, ...]:
    begin = datetime(today.year, today.month, today.day, tzinfo=UTC)
    try:
        windows = _Windows.of(schedule, version, spec)
        tick = next_tick(schedule, begin)
        if tick is None or windows.schedule.is_once or windows.at(tick).start >= windows.at(tick).end:
            return ()
        about_seams = _unusual_seam(windows, schedule, spec, begin, with_gaps=with_gaps)
        found = (_other_zone(schedule, version, spec, tick), about_seams)
    except ValueError, OverflowError:  # other checks report an invalid window or schedule
        return ()
    return tuple(filter(None, found))


@lru_cache(maxsize=4096)
def _coming_gap(schedule: ScheduleSpec, rule: WindowRule, today: date) -> Problem | None:
    """Return the first gap that the coming ticks of a schedule leave, or None.

    Time outside of all windows is an error. A run that is due before its window ends, as with "today", leaves a gap
    too. That is only a warning, because such a window often just dates a snapshot.
    """
    today_ms = milliseconds(datetime.combine(today, time(), UTC))
    try:
        timeline = Timeline.of(schedule)
        ticks = timeline.bounds(today_ms - 1, (timeline.next_ms(today_ms - 1) or today_ms) + 2 * SEARCHED_MS)
        if ticks is None:
            return None
        start_ms, end_ms = (window_of(timeline, rule, tick_ms)[0] for tick_ms in ticks)
        searched = start_ms, min(end_ms, start_ms + SEARCHED_MS)
        gap = pattern_of(schedule, rule).first_seam(*searched)
        if gap is None:
            return None
        outside = pattern_of(schedule, _covering_whole_windows(timeline, rule, ticks[0])).first_seam(*searched)
        gap = outside or gap
        words = period_words(gap, cron.load_location(rule.spec.location or "UTC"))
        message = f"no run covers {words}; {cure_of(schedule, rule, gap)}; {IF_MEANT}"
        return Problem("", 1, 1, "task.window", message, Severity.ERROR if outside else Severity.WARNING)
    except ValueError, OverflowError:  # other checks report an invalid window or schedule
        return None


def _covering_whole_windows(timeline: Timeline, rule: WindowRule, tick_ms: int) -> WindowRule:
    """Return a rule with a lookback so long that each tick is loaded again after its window has ended."""
    start_ms, end_ms = window_of(timeline, rule, tick_ms)
    return rule if end_ms <= tick_ms else rule._replace(lookback_ms=2 * (end_ms - min(start_ms, tick_ms)))


@dataclass(frozen=True, slots=True)
class _Seam:
    """Two ticks in a row, and their windows."""

    before: datetime
    after: datetime
    left: Interval
    right: Interval

    @property
    def gap(self) -> timedelta:
        """The time between the windows. It is negative if they overlap."""
        return self.right.start - self.left.end

    @property
    def kind(self) -> str:
        """_GAP, _OVERLAP, or "" if the windows fit."""
        if self.left == self.right and self.after - self.before < _SHARE * (self.left.end - self.left.start):
            return ""
        return _GAP if self.left.end < self.right.start else _OVERLAP if self.right.start < self.left.end else ""


@dataclass(frozen=True, slots=True)
class _Windows:
    """The windows of a schedule's ticks, whatever its dates. Its methods raise ValueError."""

    schedule: cron.Schedule
    location: str
    at: Callable[[datetime], Interval]

    @classmethod
    def of(cls, schedule: ScheduleSpec, version: int, spec: WindowSpec) -> _Windows:
        ticks = schedules.schedule_of(schedule.interval, schedule.location, schedule.start_date)
        return cls(ticks, schedule.location, cache(spec.parsed(version).interval))

    def seam_after(self, tick: datetime) -> _Seam:
        after = self.schedule.next(tick)
        return _Seam(tick, after, self.at(tick), self.at(after))

    def around(self, at: datetime) -> Iterator[_Seam]:
        """Yield the seams from shortly before a time on. Of many ticks with one window, most are passed over."""
        tick = self.schedule.prev(self.schedule.prev(at))
        for _ in range(SEAMS):
            seam = self.seam_after(tick)
            if seam.left == seam.right and not seam.kind:
                seam = self.seam_after(self._last_with_window_of(tick))
            yield seam
            tick = seam.after

    def _last_with_window_of(self, tick: datetime) -> datetime:
        own = self.at(tick)
        steps = range(1, int((own.end - own.start).total_seconds()) // 30 + 2)  # of a minute, for twice its length
        minutes = 1 + bisect_left(steps, True, key=lambda step: self.at(tick + timedelta(minutes=step)) != own)
        last = self.schedule.prev(tick + timedelta(minutes=minutes))
        while self.at(last) != own:  # the ticks of less than a minute
            last = self.schedule.prev(last)
        return last

    def is_usual(self, seam: _Seam) -> bool:
        """Return whether a seam is like that of a week before or after. With rarer ticks, its neighbours count."""
        local = seam.after.astimezone(cron.load_location(self.location))  # weeks count on this clock
        earlier = self.schedule.prev(min((local - _WEEK).astimezone(UTC), seam.before))
        later = max(self.schedule.prev((local + _WEEK).astimezone(UTC)), seam.after)
        return any(self.seam_after(tick).kind == seam.kind for tick in (earlier, later))


def _other_zone(schedule: ScheduleSpec, version: int, spec: WindowSpec, tick: datetime) -> str:
    """Return a warning if a window of version 1 or 2, which is always in UTC, would differ in its schedule's zone."""
    zone = schedule.location
    if version >= 3 or zone == "UTC":
        return ""
    probe = WindowSpec(truncate_to=spec.truncate_to)  # only the truncation depends on a zone
    in_utc = probe.parsed(3)
    local = replace(probe, location=zone).parsed(3)
    if all(in_utc.interval(at) == local.interval(at) for at in (tick, tick + 26 * _WEEK)):
        return ""
    return f"uses UTC, but the schedule uses {zone}; use `version: 3`"


def _is_day_off(schedule: ScheduleSpec, seam: _Seam) -> bool:
    """Return whether a seam is a gap of whole days in a schedule that lists its times, or its days without a run."""
    lists_days = time_lists.is_list(schedule.interval) or cron_sets.EXCEPT in schedule.interval
    return lists_days and seam.gap >= _SHORTEST_DAY


def _unusual_seam(
    windows: _Windows, schedule: ScheduleSpec, spec: WindowSpec, begin: datetime, *, with_gaps: bool
) -> str:
    """Return a warning about the first unusual gap that is not intended, or else the first unusual overlap."""
    kinds = {_GAP, _OVERLAP} if with_gaps else {_OVERLAP}
    around = (seam for at in _critical_times(windows, spec, begin) for seam in windows.around(at))
    seams = {seam for seam in around if seam.kind in kinds and not _is_day_off(schedule, seam)}
    for seam in sorted(seams, key=lambda seam: (seam.kind != _GAP, seam.after)):
        is_coming = begin <= seam.after <= begin + AHEAD and next_tick(schedule, seam.before - _SECOND) == seam.before
        if is_coming and next_tick(schedule, seam.before) is not None and not windows.is_usual(seam):
            return _described(seam)
    return ""


def _critical_times(windows: _Windows, spec: WindowSpec, begin: datetime) -> set[datetime]:
    """Return the ends of months, and the times at which a tick or an end of its window passes a change of clocks."""
    found = {datetime(begin.year + (month <= begin.month), month, 1, tzinfo=UTC) for month in MONTHS}
    for zone in {windows.location, spec.location or "UTC"}:
        for change in cron.clock_changes(zone, begin, begin + AHEAD):
            covered = windows.at(change)
            found |= {change, change + (change - covered.end), change + (change - covered.start)}
    return found


def _described(seam: _Seam) -> str:
    ticks = f"the ticks {_text(seam.before)} and {_text(seam.after)}"
    remedy = "match the window's size and location to the schedule, or use `preset: incremental`"
    if seam.kind == _GAP:
        return f"no run covers {_text(seam.left.end)} to {_text(seam.right.start)}, between {ticks}; {remedy}"
    return f"{ticks} both cover {_text(seam.right.start)} to {_text(seam.left.end)}; {remedy}"


def _text(at: datetime) -> str:
    return timestamp(milliseconds(at))
