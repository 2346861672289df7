"""Which days of a job are in a gap: time that no run has covered."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date

from agent.days.gaps.finder import GapFinder
from agent.days.gaps.readers import shared_gaps
from agent.jobspec.coverage.gaps import Gaps
from agent.jobspec.data_windows import period_of_days
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.util.time_sets import Periods, overlaps, touching


async def uncovered_days(table: Table, finder: GapFinder, path: str, days: Sequence[date]) -> set[date]:
    """Return those of some days of which any part is in a gap of a job, or of a job that it runs after."""
    gaps_by_job = await finder.find([path, *job_names.followed_jobs(table, path)])
    found: set[date] = set()
    for owner, of_job in gaps_by_job.items():
        for gaps in of_job:
            periods = gaps.periods if owner == path else shared_gaps(table, path, gaps)
            found.update(day for day in days if _has_day(gaps, periods, day))
    return found


def _has_day(gaps: Gaps, periods: Periods, day: date) -> bool:
    """Return whether one of some periods of `gaps` has a part of a day, on the clock of their job."""
    start_ms, end_ms = period_of_days(day, day, gaps.zone)
    if not gaps.by_tick:
        return overlaps(periods, start_ms, end_ms)
    # Without a window, the day of a tick counts. A gap is the span of its tick, which begins at the tick before.
    if not gaps.data.first <= day <= gaps.data.last:
        return False
    return bool(touching(periods, start_ms - 1, end_ms - 1))
