"""The schedule of a job, and its ticks within bounds."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Final

from agent.jobspec.timing import cron, time_lists

NO_START: Final = "2000-01-01T00:00:00"
"""The start_date of a job that has none. A written date never has this form, because a midnight is stored as a day."""
_RESOLUTION = timedelta(microseconds=1)  # turns "at or after" into "after"


def schedule_of(interval: str, location: str, start_date: str) -> cron.Schedule:
    """Return the schedule of a job that has one. Raises ValueError if it is not valid."""
    return _parsed(interval, location, start_date if is_anchored(interval) else "")


def is_anchored(interval: str) -> bool:
    """Return whether the start_date decides at which times an interval is due."""
    if time_lists.is_list(interval):
        return True
    text = interval.lower()
    return "@every" in text or "@once" in text


@lru_cache(maxsize=4096)
def _parsed(interval: str, location: str, anchor: str) -> cron.Schedule:
    """Parse a schedule. That takes longer than finding a tick, and most jobs share theirs with others."""
    zone = cron.load_location(location)
    start = datetime.fromisoformat(anchor).replace(tzinfo=zone) if anchor else None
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
