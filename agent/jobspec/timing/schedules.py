"""The schedule of a job, and its ticks within bounds."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import lru_cache

from agent.jobspec.timing import cron

_RESOLUTION = timedelta(microseconds=1)  # turns "at or after" into "after"


@lru_cache(maxsize=1024)
def schedule_of(interval: str, location: str, start_date: str) -> cron.Schedule:
    """Return the schedule of a job that has one. Raises ValueError if it is not valid.

    The result is cached: parsing takes longer than finding a tick, and replays and gates need the same schedules
    repeatedly.
    """
    zone = cron.load_location(location)
    start = datetime.fromisoformat(start_date).replace(tzinfo=zone) if start_date else None
    return cron.parse(interval, location=location, start=start)


def within(schedule: cron.Schedule, first: datetime, last: datetime, *, reverse: bool = False) -> Iterator[datetime]:
    """Yield the ticks from `first` to `last`, both aware and inclusive, in order. reverse: the last one first."""
    at = last + _RESOLUTION if reverse else first - _RESOLUTION
    while True:
        try:
            at = schedule.prev(at) if reverse else schedule.next(at)
        except ValueError:  # there is none in any year
            return
        if not first <= at <= last:
            return
        yield at
