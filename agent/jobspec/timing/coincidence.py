"""Whether two cron expressions are ever due at the same instant."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

from agent.jobspec.timing import cron
from agent.jobspec.timing.cron_fields import Fields

# Any 28 years of this century contain every possible calendar. They are fixed, so the result never depends on today.
_BEGIN: Final = datetime(2028, 1, 1, tzinfo=UTC)
_END: Final = datetime(2056, 1, 1, tzinfo=UTC)


@lru_cache(maxsize=4096)
def shared_time(one: str, other: str, location: str) -> datetime | None:
    """Return a local time that the fields of two expressions match, or else one that a clock change makes them share.

    In Berlin, `30 2 * * *` and `30 3 * * *` are both due at 03:30 on the day that has no 02:30.
    """
    return _on_wall_clock(cron.fields_of(one), cron.fields_of(other)) or _at_clock_change(one, other, location)


def _on_wall_clock(one: Fields, other: Fields) -> datetime | None:
    times = sorted(set(one.times).intersection(other.times))
    if not times:
        return None
    one, other = (replace(fields, times=(times[0],)) for fields in (one, other))
    at = one.first(_BEGIN, _END)
    while at is not None and (following := other.first(at, _END)) != at:
        at = following
        one, other = other, one
    return at


def _at_clock_change(one: str, other: str, location: str) -> datetime | None:
    """Look at the first tick after each change, because no other tick can have moved."""
    schedules = [cron.parse(text, location=location) for text in (one, other)]
    for change in cron.clock_changes(location, _BEGIN, _END):
        for moved, fixed in (schedules, reversed(schedules)):
            at = change if moved.is_tick(change) else moved.next(change)
            if fixed.is_tick(at):
                return at.astimezone(cron.load_location(location))
    return None
