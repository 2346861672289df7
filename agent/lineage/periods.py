"""Sets of time, and the batches of dbt's microbatch models. Times are milliseconds; a period lacks its end."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import chain
from typing import Final

from agent.util.timestamps import milliseconds, moment

Period = tuple[int, int]
Periods = tuple[Period, ...]
"""In order, and no two of them touch."""

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
_FIXED_MS: Final = {"hour": HOUR_MS, "day": DAY_MS}
_LONGEST_MS: Final = {"hour": HOUR_MS, "day": 25 * HOUR_MS, "month": 32 * DAY_MS, "year": 367 * DAY_MS}


def union(*sets: Iterable[Period]) -> Periods:
    """Return the time that is in any of some periods.

    The result is sorted and has no empty period. Periods that touch are joined: 1 to 3 March and 3 to 5 March give 1 to
    5 March.
    """
    found: list[Period] = []
    for start_ms, end_ms in sorted(chain(*sets)):
        if start_ms >= end_ms:
            continue
        if found:
            last_start_ms, last_end_ms = found[-1]
            if start_ms <= last_end_ms:
                found[-1] = (last_start_ms, max(last_end_ms, end_ms))
                continue
        found.append((start_ms, end_ms))
    return tuple(found)


def without(periods: Periods, removed: Periods) -> Periods:
    """Return the time of some periods that is not in others.

    Both must be sorted. 1 to 9 March without 3 to 5 March gives 1 to 3 March and 5 to 9 March.
    """
    found = []
    for start_ms, end_ms in periods:
        rest_ms = start_ms
        for cut_start_ms, cut_end_ms in removed:
            if cut_start_ms < end_ms and cut_end_ms > rest_ms:
                found.append((rest_ms, cut_start_ms))
                rest_ms = cut_end_ms
        found.append((rest_ms, end_ms))
    return union(found)  # drops the empty pieces


def common(periods: Periods, others: Periods) -> Periods:
    """Return the time that two sorted sets of periods share: 1 to 5 March and 3 to 9 March give 3 to 5 March."""
    return without(periods, without(periods, others))


def before(periods: Periods, limit_ms: int) -> Periods:
    """Return the part of some periods that lies before a time."""
    return union((start_ms, min(end_ms, limit_ms)) for start_ms, end_ms in periods)


def overlaps(periods: Periods, start_ms: int, end_ms: int) -> bool:
    """Return whether some periods share any time with another one."""
    return any(own_start_ms < end_ms and start_ms < own_end_ms for own_start_ms, own_end_ms in periods)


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
