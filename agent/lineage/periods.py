"""The batches of dbt's microbatch models. Times are milliseconds; a period lacks its end."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from agent.util.time_sets import Periods, union
from agent.util.timestamps import milliseconds, moment

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
_FIXED_MS: Final = {"hour": HOUR_MS, "day": DAY_MS}
_LONGEST_MS: Final = {"hour": HOUR_MS, "day": 25 * HOUR_MS, "month": 32 * DAY_MS, "year": 367 * DAY_MS}


def before(periods: Periods, limit_ms: int) -> Periods:
    """Return the part of some periods that lies before a time."""
    return union((start_ms, min(end_ms, limit_ms)) for start_ms, end_ms in periods)


def earlier_ms(at: datetime, length: timedelta) -> int:
    """Return the time that lies a period before another. Whole days count on its clock, where one can have 25 hours."""
    is_whole_days = length % timedelta(days=1) == timedelta(0)
    start = at if is_whole_days else at.astimezone(UTC)
    return milliseconds(start - length)


def batch_start(at_ms: int, size: str, offset: int = 0) -> int:
    """Return the start of the batch that has a time, or of the batch `offset` places later. Batches are in UTC.

    For 15 March, the size `month` and the offset -1, that is 1 February.
    """
    if size in _FIXED_MS:  # an hour or a day
        batch = at_ms // _FIXED_MS[size] + offset
        return max(0, batch * _FIXED_MS[size])
    at = moment(at_ms)
    months_per_batch = 12 if size == "year" else 1
    months_since_year_0 = at.year * 12 + at.month - 1
    batch = months_since_year_0 // months_per_batch + offset
    first_month = max(batch * months_per_batch, 1970 * 12)  # no batch begins before 1970
    year, month = divmod(first_month, 12)
    return milliseconds(datetime(year, month + 1, 1, tzinfo=UTC))


def fits_into_batch(length_ms: int, size: str) -> bool:
    """Return whether a duration is at most one batch of a size, such as `day`.

    Days, months and years have some margin, so the 25 hours of a day on which the clocks change still fit.
    """
    return length_ms <= _LONGEST_MS.get(size, 0)
