"""Deadlines that count from a tick: a duration after it (`3h`), or the next time of day (`07:00`)."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.ticks import latest_tick, next_tick
from agent.jobspec.timing import duration
from agent.jobspec.timing.cron import load_location

_JUST = timedelta(microseconds=1)
_LONGEST_DAY = timedelta(hours=26)  # longer than a day on which clocks are set back


def deadline_of(tick: datetime, rule: str, location: str) -> datetime:
    """Return the deadline of a tick (aware).

    Args:
        tick: the tick.
        rule: a duration, or a time of day.
        location: the zone of the time of day.
    """
    return tick + duration.parse(rule) if _is_duration(rule) else _next_time(rule, tick, location)


def latest_overdue(schedule: ScheduleSpec, rule: str, now: datetime) -> datetime | None:
    """Return the latest tick of a schedule whose deadline has passed, or None."""
    if _is_duration(rule):
        return latest_tick(schedule, now - duration.parse(rule))
    passed = _next_time(rule, now - _LONGEST_DAY, schedule.location)
    following = _next_time(rule, passed, schedule.location)
    return latest_tick(schedule, (following if following <= now else passed) - _JUST)


def next_deadline(schedule: ScheduleSpec, rule: str, now: datetime) -> datetime | None:
    """Return a time before which no further deadline passes, or None if none does.

    It is the first deadline later than `now`. With a time of day it may belong to no tick.
    """
    if not _is_duration(rule):
        return _next_time(rule, now, schedule.location)
    span = duration.parse(rule)
    tick = next_tick(schedule, now - span)
    return None if tick is None else tick + span


def _is_duration(rule: str) -> bool:
    return ":" not in rule


def _next_time(clock: str, after: datetime, location: str) -> datetime:
    """Return the first moment later than `after` at which clocks show a time of day."""
    zone = load_location(location)
    hour, minute = map(int, clock.split(":"))
    day = after.astimezone(zone).replace(hour=hour, minute=minute, second=0, microsecond=0, fold=0)
    found = day.astimezone(UTC)
    return found if found > after else (day + timedelta(days=1)).astimezone(UTC)
