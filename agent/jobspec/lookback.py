"""The key `behavior.lookback`: how far back a job loads its earlier ticks again (docs/design/repairs.md)."""

from __future__ import annotations

import re
from datetime import timedelta
from itertools import islice
from typing import Final

from agent.jobspec.timeline import Timeline
from agent.jobspec.timing import duration
from agent.jobspec.timing.cron import load_location
from agent.util.timestamps import milliseconds, moment

DAYS_MAX: Final = 28
TICKS_MAX: Final = 31  # that one new tick outdates (P12)
DAY_MS: Final = 86_400_000
AGE_MAX_MS: Final = 31 * DAY_MS  # older stale ticks are left to an operator (P12)
_STORED: Final = re.compile(r"[0-9]{1,6}[dw](?P<rest>[0-9].*)?")  # or a Go duration; every release reads these


def normalised(text: str) -> str:
    """Return a lookback as jobs store it. Raises ValueError."""
    days, rest_ms = divmod(length_ms(text), DAY_MS)
    stored = _STORED.fullmatch(text)
    if duration.is_go((stored["rest"] or "0") if stored else text):
        return text
    return duration.normalised(text) if rest_ms else f"{days}d"


def length_ms(text: str) -> int:
    """Return the length of a lookback. Raises ValueError."""
    length = duration.parse(text)
    if length < timedelta(seconds=1):
        raise ValueError(f"expected at least 1s, got {text}; remove the key to load each tick once")
    if length > timedelta(days=DAYS_MAX):
        raise ValueError(f"expected at most {DAYS_MAX}d, got {text}; load older days with `prime backfill --again`")
    return length // timedelta(milliseconds=1)


def ticks_before(timeline: Timeline, tick_ms: int, lookback_ms: int) -> list[int]:
    """Return the earlier ticks that a tick loads again, newest first. Raises ValueError for an unknown zone.

    These are the ticks whose lookback had not ended at the previous tick, so rows may have arrived since. With `3d`,
    those of 6 March at 02:00 are 5, 4 and 3 March at 02:00. That also holds if the schedule has just moved to 02:40.
    With `1d` and ticks only on weekdays, Monday's tick loads that of Friday again.
    """
    previous_ms = timeline.regular.latest_ms(tick_ms - 1)  # an added tick has caused no reloads
    if previous_ms is None:
        return []
    complete_through_ms = previous_ms - lookback_ms
    if lookback_ms % DAY_MS == 0:  # a day has 23 or 25 hours when the clocks change
        local = moment(previous_ms).astimezone(load_location(timeline.location))
        complete_through_ms = milliseconds(local - timedelta(milliseconds=lookback_ms))
    newest_first = timeline.within(complete_through_ms, tick_ms - 1, reverse=True)
    return list(islice(newest_first, TICKS_MAX))
