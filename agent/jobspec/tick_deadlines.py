"""Deadlines that count from a tick: a duration after it (`3h`), or the next time of day (`07:00`)."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from agent.jobspec.timeline import Timeline
from agent.jobspec.timing import duration
from agent.jobspec.timing.cron import load_location
from agent.util.timestamps import milliseconds, moment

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


def latest_overdue(timeline: Timeline, rule: str, now: datetime) -> datetime | None:
    """Return the latest tick of a job whose deadline has passed, or None. A time of day is in its present zone."""
    if _is_duration(rule):
        until = now - duration.parse(rule)
    else:
        passed = _next_time(rule, now - _LONGEST_DAY, timeline.location)
        following = _next_time(rule, passed, timeline.location)
        until = (following if following <= now else passed) - _JUST
    tick_ms = timeline.latest_ms(milliseconds(until))
    return None if tick_ms is None else moment(tick_ms)


def next_deadline(timeline: Timeline, rule: str, now: datetime) -> datetime | None:
    """Return a time before which no further deadline passes, or None if none does.

    It is the first deadline later than `now`. With a time of day it may belong to no tick.
    """
    if not _is_duration(rule):
        return _next_time(rule, now, timeline.location)
    span = duration.parse(rule)
    tick_ms = timeline.next_ms(milliseconds(now - span))
    return None if tick_ms is None else moment(tick_ms) + span


def _is_duration(rule: str) -> bool:
    return ":" not in rule


def _next_time(clock: str, after: datetime, location: str) -> datetime:
    """Return the first moment later than `after` at which clocks show a time of day."""
    zone = load_location(location)
    hour, minute = map(int, clock.split(":"))
    day = after.astimezone(zone).replace(hour=hour, minute=minute, second=0, microsecond=0, fold=0)
    found = day.astimezone(UTC)
    return found if found > after else (day + timedelta(days=1)).astimezone(UTC)
