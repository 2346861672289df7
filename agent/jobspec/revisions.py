"""The key `revision_since` as a time."""

from __future__ import annotations

from datetime import datetime

from agent.jobspec.timeline import BEGINNING_MS, Timeline
from agent.jobspec.timing.cron import load_location
from agent.util.timestamps import milliseconds


def kept_through_ms(timeline: Timeline, since: str) -> int:
    """Return the last time whose tick a revision leaves alone. Raises ValueError for an unknown time zone.

    since: a date in the zone of the job's ticks, which may be that of a followed job; "" = all ticks are outdated.
    """
    if not since:
        return BEGINNING_MS
    return max(
        BEGINNING_MS, milliseconds(datetime.fromisoformat(since).replace(tzinfo=load_location(timeline.location))) - 1
    )
