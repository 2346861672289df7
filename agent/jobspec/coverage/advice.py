"""How a user can correct a schedule that leaves gaps."""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Final

from agent.jobspec.coverage.seams import WEEK_MS, last_beginning_before, pattern_of, window_of
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import BEGINNING_MS, Timeline, WindowRule
from agent.jobspec.timing import cron_sets, time_lists
from agent.util.time_sets import Period

IF_MEANT: Final = "if the gaps are intentional, set `behavior.expect_gaps: true`"
_HOUR_MS: Final = 3_600_000
_TRIED_MS: Final = 5 * WEEK_MS  # in which another interval must have no gap


@lru_cache(maxsize=1024)
def cure_of(schedule: ScheduleSpec | None, rule: WindowRule, gap: Period) -> str:
    """Return the change after which a job covers one of its gaps. schedule: None = it has none. Raises ValueError."""
    if schedule is None:
        return "restore the job's schedule"
    start_ms, end_ms = gap
    timeline = Timeline.of(schedule)
    first_ms = timeline.next_ms(BEGINNING_MS)
    is_before_start = first_ms is not None and end_ms <= window_of(timeline, rule, first_ms)[0]
    is_seam = bool(pattern_of(schedule, rule).seams(start_ms, end_ms))
    if is_before_start and not is_seam:
        return "set an earlier `schedule.start_date`"

    daily = _on_all_days(schedule)
    if daily is not None and not pattern_of(daily, rule).seams(start_ms, start_ms + _TRIED_MS):
        return f"use the interval `{daily.interval}`"

    tick_ms = last_beginning_before(timeline, rule, start_ms + 1)
    early_ms = window_of(timeline, rule, tick_ms)[1] - tick_ms if tick_ms != BEGINNING_MS else 0
    if early_ms > 0:
        hours = -(-early_ms // _HOUR_MS)
        return f"set `behavior.lookback: {hours}h` (runs are due before their window ends)"
    return 'set `preset: incremental` in the window (in Python, window="incremental")'


def note_of(schedule: ScheduleSpec | None, rule: WindowRule, gap: Period) -> str:
    """Return `cure_of` for a gap of the past, with the alternative. Raises ValueError."""
    return f"{cure_of(schedule, rule, gap)}, and then backfill; {IF_MEANT}"


def _on_all_days(schedule: ScheduleSpec) -> ScheduleSpec | None:
    """Return a schedule with the same times on every day, or None unless it has one interval of five fields."""
    if time_lists.is_list(schedule.interval):
        return None
    intervals, _excepted_days = cron_sets.split(schedule.interval)
    fields = [field for interval in intervals for field in interval.split()]
    if len(fields) != 5:
        return None
    minute, hour, *_days = fields
    daily = replace(schedule, interval=f"{minute} {hour} * * *")
    return None if daily == schedule else daily
