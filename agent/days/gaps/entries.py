"""The gaps of jobs as users get them, from copies of their rows. It can take long, so a thread computes it."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import date
from functools import lru_cache
from itertools import groupby
from operator import attrgetter
from typing import Final

from agent.jobspec.coverage.advice import cure_of, note_of
from agent.jobspec.coverage.gaps import Coverage, GapCause, Gaps, Uncovered, data_days, days_of
from agent.jobspec.timeline import Timeline
from agent.util.time_sets import Periods, union, without

log: Final = logging.getLogger("agent.service.gaps.entries")

_CAUSES: Final = tuple(GapCause)


@dataclass(frozen=True, slots=True)
class JudgedJob:
    """What decides about the gaps of one job.

    Attributes:
        coverage: None = it has no window, and `batches` has its gaps.
        ticks: the times of the first and the last tick that are judged.
        followed: the job that it runs after, or "".
    """

    timeline: Timeline
    coverage: Coverage | None
    ticks: tuple[int, int]
    batches: tuple[Uncovered, ...]
    dismissed: Periods
    expects_gaps: bool
    followed: str


def entries_of(jobs: Mapping[str, JudgedJob], seams_from_ms: int) -> dict[str, tuple[Gaps, ...]]:
    """Return the gaps of some jobs by cause. A job has none for the gaps of a job among these that it runs after."""
    found = {}
    for path, job in jobs.items():
        try:
            uncovered = _uncovered(job, seams_from_ms)
            followed = jobs.get(job.followed) if uncovered else None
            of_followed = () if followed is None else _uncovered(followed, seams_from_ms, until_ms=job.ticks[1])
            if uncovered:
                found[path] = _entries(job, uncovered, union(*(one.periods for one in of_followed)))
        except (ValueError, OverflowError) as error:  # such as a former time zone that this host does not know
            log.warning("the gaps of a job cannot be computed", extra={"job": path, "error": str(error)})
    return found


def _uncovered(job: JudgedJob, seams_from_ms: int, until_ms: int = 0) -> tuple[Uncovered, ...]:
    """Return all gaps of a job, also the dismissed and expected ones. until_ms: judge at least the ticks up to it."""
    if job.coverage is None:
        return job.batches
    first_ms, newest_ms = job.ticks
    coverage = job.coverage
    ticks = first_ms, max(newest_ms, until_ms)
    of_present_windows = replace(coverage, replaced=()).between(*ticks)
    judged = coverage.between(*ticks) if coverage.is_revised else of_present_windows
    found = coverage.uncovered(judged, seams_from_ms)
    skipped = coverage.skipped_before(first_ms, of_present_windows[0])
    skipped = without(skipped, union(*(part.periods for part in found)))
    if not skipped:
        return found
    before = Uncovered(GapCause.CHANGED, coverage.zone_of(coverage.present), skipped)
    return tuple(sorted((before, *found), key=lambda part: _CAUSES.index(part.cause)))


@lru_cache(maxsize=1024)
def _entries(job: JudgedJob, uncovered: tuple[Uncovered, ...], of_followed: Periods) -> tuple[Gaps, ...]:
    hidden = union(job.dismissed, of_followed)
    found = []
    for cause, of_cause in groupby(uncovered, attrgetter("cause")):
        if cause is GapCause.SCHEDULE and job.expects_gaps:
            continue
        parts = [part._replace(periods=rest) for part in of_cause if (rest := without(part.periods, hidden))]
        if parts:
            found.append(_entry(job, cause, parts))
    return tuple(found)


def _entry(job: JudgedJob, cause: GapCause, parts: list[Uncovered]) -> Gaps:
    """Return the gaps of one cause, whose parts can have different time zones."""
    periods = union(*(part.periods for part in parts))
    days = [day for part in parts for day in _days(job, part)]
    newest = max(parts, key=lambda part: part.periods[-1])
    coverage = job.coverage
    gaps = Gaps(cause, periods, data_days(min(days), max(days)), newest.zone, by_tick=coverage is None)
    if coverage is None:
        return gaps
    if coverage.replaced and coverage.is_revised:
        first_window_ms, _newest_ms = replace(coverage, replaced=()).between(*job.ticks)
        gaps = replace(gaps, is_vacated=periods[-1][1] <= first_window_ms)
    if cause is not GapCause.SCHEDULE:
        return gaps
    if gaps.is_vacated:  # it does not recur, so it needs no `expect_gaps`
        return replace(gaps, note=f"{cure_of(coverage.schedule, coverage.present, periods[-1])}, and then backfill")
    return replace(gaps, note=note_of(coverage.schedule, coverage.present, periods[-1]))


def _days(job: JudgedJob, part: Uncovered) -> tuple[date, date]:
    """Return the first and the last day of some gaps. For a job without a window, these are the days of its ticks."""
    start_ms = part.periods[0][0]
    end_ms = part.periods[-1][1]
    if job.coverage is None:
        return days_of((job.timeline.next_ms(start_ms) or end_ms, end_ms + 1), part.zone)
    return days_of((start_ms, end_ms), part.zone)
