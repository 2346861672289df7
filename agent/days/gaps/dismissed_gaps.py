"""The gaps that a dismissal means, and how its response shows them."""

from __future__ import annotations

import msgspec

from agent.jobspec.coverage.gaps import GapCause, Gaps, data_days, days_of
from agent.jobspec.data_windows import DataDays, period_of_days
from agent.leader.schedules.timelines import timeline_of
from agent.lineage.job_keys import job_of
from agent.runtable.table import Table
from agent.service.data_days import DaySpan
from agent.util.time_sets import Periods, common, union


class DismissedGapsView(msgspec.Struct, frozen=True):
    """The dismissed gaps of a job that have one cause. `data` has the days from the first to the last."""

    project: str
    job: str
    cause: GapCause
    gap_count: int
    data: DataDays


def within_days(table: Table, path: str, gaps: Gaps, days: DaySpan | None) -> Periods:
    """Return the part of a job's gaps that is within some days. days: None = all."""
    if days is None or (days.first <= gaps.data.first and gaps.data.last <= days.last):
        return gaps.periods
    start_ms, end_ms = period_of_days(days.first, days.last, gaps.zone)
    if gaps.by_tick:  # the whole spans of the ticks of these days
        timeline = timeline_of(table, *job_of(path))
        start_ms, end_ms = (timeline.latest_ms(edge_ms - 1) or 0 for edge_ms in (start_ms, end_ms))
    return common(gaps.periods, union(((start_ms, end_ms),)))


def view_of(path: str, gaps: Gaps, periods: Periods, days: DaySpan | None) -> DismissedGapsView:
    """Return how a response shows the result of `within_days`, which must not be empty."""
    data = gaps.data
    if days is not None and periods != gaps.periods:
        first, last = days_of((periods[0][0], periods[-1][1] + gaps.by_tick), gaps.zone)
        data = data_days(max(first, days.first), last)
    return DismissedGapsView(*job_of(path), gaps.cause, len(periods), data)
