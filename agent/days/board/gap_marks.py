"""Which days of a job are in a gap: time that no run has covered."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import date

from agent.days.gaps.finder import GapFinder
from agent.days.gaps.readers import shared_gaps
from agent.days.problems.report.gap_entries import within_days
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.data_days import DaySpan


async def uncovered_days(table: Table, finder: GapFinder, path: str, days: Sequence[date]) -> set[date]:
    """Return those of some days of which any part is in a gap of a job, or of a job that it runs after."""
    gaps_by_job = await finder.find([path, *job_names.followed_jobs(table, path)])
    found: set[date] = set()
    for owner, of_job in gaps_by_job.items():
        for gaps in of_job:
            own = gaps if owner == path else replace(gaps, periods=shared_gaps(table, path, gaps))
            found.update(day for day in days if within_days([own], DaySpan(day, day)))
    return found
