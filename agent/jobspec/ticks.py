"""The ticks of a job within its start_date and end_date, and the upstream ticks that a run waits for."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import schedule_of, span_before
from agent.jobspec.jobspec import JobSpec, ScheduleSpec
from agent.jobspec.timing import schedules
from agent.jobspec.timing.cron import NoTick, Schedule, load_location
from agent.jobspec.timing.schedules import within

_JUST: Final = timedelta(microseconds=1)
_NEVER: Final = datetime.max.replace(tzinfo=UTC)
_DATES: Final = "0002-01-02", "9998-01-01"  # schedules have ticks between them; 9999-12-31 often means "no end"
_SECOND: Final = timedelta(seconds=1)
_SLACK: Final = timedelta(hours=3)  # how far a window can go back when a clock does
_SLACK_OF_MONTHS: Final = timedelta(days=4)  # the same for a size in months, which have 28 to 31 days


def next_ticks(spec: JobSpec, after: datetime, count: int) -> list[datetime]:
    """Return the next ticks after a time that belong to the job's schedule.

    Raises ValueError for a job without a schedule.
    """
    schedule_of(spec)
    found: list[datetime] = []
    at = next_tick(spec.schedule, after)
    while at is not None and len(found) < count:
        found.append(at)
        at = next_tick(spec.schedule, at)
    return found


def next_tick(spec: ScheduleSpec, after: datetime) -> datetime | None:
    """Return the first tick later than a time (aware) that belongs to a schedule, or None."""
    start, end = _bounds(spec)
    at = _next(
        schedules.schedule_of(spec.interval, spec.location, spec.start_date),
        max(after, start - _JUST) if start is not None else after,
    )
    return None if at == _NEVER or (end is not None and at > end) else at


def _next(schedule: Schedule, after: datetime) -> datetime:
    """Return the first tick later than `after`, or _NEVER."""
    try:
        return schedule.next(after)
    except ValueError:  # NoTick, or there is none before the year 9998
        return _NEVER


def schedule_dates(schedule: ScheduleSpec) -> tuple[datetime | None, datetime | None]:
    """Return 00:00 of the start_date and of the end_date, or None for a missing one."""
    zone = load_location(schedule.location)

    def midnight(date: str) -> datetime | None:
        if not date:
            return None
        return datetime.fromisoformat(min(max(date, _DATES[0]), _DATES[1])).replace(tzinfo=zone).astimezone(UTC)

    return midnight(schedule.start_date), midnight(schedule.end_date)


def schedule_bounds(spec: JobSpec) -> tuple[datetime | None, datetime | None]:
    """Return the first and the last tick of a job that has a schedule; None = there is no bound.

    A tick belongs to the schedule if the tick before it lies between the `schedule_dates`. In Optimus these bound the
    start of a run's data interval, which Airflow schedules at the interval's end. Raises ValueError as `next_ticks`.
    """
    return _bounds(spec.schedule)


@lru_cache(maxsize=1024)
def _bounds(spec: ScheduleSpec) -> tuple[datetime | None, datetime | None]:
    schedule = schedules.schedule_of(spec.interval, spec.location, spec.start_date)
    if schedule.is_once:  # its only tick is 00:00 of start_date
        return schedule_dates(spec)
    start, end = schedule_dates(spec)
    first = _next(schedule, _next(schedule, start - _JUST)) if start is not None else None
    return first, _next(schedule, schedule.prev(end + _JUST)) if end is not None else None


def _ticks_within(spec: JobSpec, after: datetime, last: datetime) -> Iterator[datetime]:
    """Yield the ticks of a job after one time and up to another.

    The search stops there, as it may otherwise take long.
    """
    start, end = schedule_bounds(spec)
    first = max(after + _JUST, start) if start is not None else after + _JUST
    return within(schedule_of(spec), first, min(last, end) if end is not None else last)


def last_tick(spec: JobSpec, at: datetime) -> datetime | None:
    """Return the latest tick at or before a time (aware), or None. Raises ValueError as `next_ticks`."""
    schedule_of(spec)
    return latest_tick(spec.schedule, at)


def latest_tick(spec: ScheduleSpec, at: datetime) -> datetime | None:
    """Return the latest tick at or before a time (aware) that belongs to a schedule, or None."""
    start, end = _bounds(spec)
    schedule = schedules.schedule_of(spec.interval, spec.location, spec.start_date)
    try:
        found = schedule.prev((min(at, end) if end is not None else at) + _JUST)
    except NoTick:
        return None
    return None if start is not None and found < start else found


def awaited_ticks(downstream: Bundle, upstream: JobSpec | None, at: datetime, at_most: int) -> list[datetime]:
    """Return the upstream's ticks that a run at `at` waits for, in order.

    With L the upstream's latest tick at or before `at`, these are its ticks in (L - size, L], where size is the length
    of the downstream's window. They include L if the window has no length. The window's truncate_to, offset and
    shift_by do not count, as in Optimus: daily jobs wait for the run of the same day, whichever data they read.
    If the upstream has no schedule, or is not applied, the run waits for `at` itself.

    Args:
        downstream: the bundle of the run that waits.
        upstream: the awaited job, or None if it is not applied.
        at: the scheduled time of the run, aware.
        at_most: the number of ticks that a run may wait for.

    Raises:
        ValueError: there are more ticks than that, or the window cannot be computed.
    """
    if upstream is None or not upstream.schedule.interval:
        return [at.astimezone(UTC)]
    last = last_tick(upstream, at)
    if last is None:
        return []
    after = _awaited_after(downstream, last)
    found = list(islice(_ticks_within(upstream, after, last), at_most + 1))
    if len(found) > at_most:
        raise ValueError(
            f"the window from {after:%Y-%m-%dT%H:%M:%SZ} to {last:%Y-%m-%dT%H:%M:%SZ} has more than "
            f"{at_most} ticks of {upstream.name}; a run cannot wait for so many"
        )
    return found


def _awaited_after(downstream: Bundle, last: datetime) -> datetime:
    """Return the time after which a run waits for an upstream's ticks, if it waits for none later than `last`."""
    return min(span_before(downstream, last).start.astimezone(UTC), last - _JUST)


def affected_ticks(
    downstream: Bundle, upstream: JobSpec, first: datetime, last: datetime, until: datetime
) -> tuple[datetime, datetime] | None:
    """Return the first and the last tick of a job whose runs wait for any of an upstream's ticks between two times.

    This is the inverse of `awaited_ticks`. A run waits for some of these ticks if its latest upstream tick is not
    before the first of them, and its window begins before the last of them. Windows advance with time, except for
    clock changes and months of different length. So the last tick is found by bisection, and then by looking at each
    tick around it.

    Args:
        downstream: the bundle of the job. It has a schedule, as the upstream has.
        upstream: the awaited job.
        first, last: the two times, aware and inclusive.
        until: no later tick counts.

    Returns:
        The two ticks, or None if no run waits for these. Runs between the two may wait for none of them.

    Raises:
        ValueError: as `awaited_ticks`.
    """
    earliest = next(_ticks_within(upstream, first - _JUST, last), None)
    latest = last_tick(upstream, last)
    if earliest is None or latest is None:
        return None

    def is_past(at: datetime) -> bool:
        known = last_tick(upstream, at)
        return known is not None and _awaited_after(downstream, known) >= latest

    own, theirs = schedule_of(downstream.job), schedule_of(upstream)
    start, end = schedule_bounds(downstream.job)
    low, high = max(earliest, start or earliest), min(until, end or until)
    if low > high:
        return None
    high = min(high, _first(is_past, low, high) + _slack(downstream))
    at = _next(own, low - _JUST)
    while at <= high and is_past(at):  # all runs before the upstream's next tick wait for the same ticks
        following = _next(theirs, at)
        at = _NEVER if following == _NEVER else _next(own, max(at, following - _JUST))
    if at > high:
        return None
    found, at = at, own.prev(high + _JUST)
    while is_past(at):
        at = own.prev(min(at, theirs.prev(at + _JUST)))
    return found, at


def _first(true: Callable[[datetime], bool], low: datetime, high: datetime) -> datetime:
    """Return the first second from `low` on for which `true` holds, or one after `high`.

    It must hold for all later ones.
    """
    seconds = range(int((high - low) / _SECOND) + 1)
    return low + bisect_left(seconds, True, key=lambda number: true(low + number * _SECOND)) * _SECOND


def _slack(downstream: Bundle) -> timedelta:
    spec = downstream.preset or downstream.job.task.window
    size = "" if spec is None else spec.size
    return _SLACK_OF_MONTHS if "M" in size or "y" in size else _SLACK
