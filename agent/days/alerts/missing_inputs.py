"""Missing inputs, which keep the command in an alert from running its days."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.census.queued_ticks import is_of_backfill
from agent.days.problems.tick_ranges import Ticks
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of, record_of
from agent.lineage.partitions import are_paired, fans_in
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.util.time_sets import Periods, overlaps


def inputs_of(table: Table, job: str) -> Iterator[str]:
    """Return the jobs that a job reads, directly or through builds."""
    return map(path_of, job_links.across_builds(table, job_of(job), job_links.upstreams))


def awaits_first_rebuild(table: Table, job: str) -> bool:
    """Return whether a member reads its key's full rebuild, which has yet to run. For a first key, none is missing."""
    key = job_of(job)
    builds = (other for other in job_links.upstreams(table, key) if job_links.may_be_build(table, other))
    return any(are_paired(table, key, build) and not record_of(table, build).builds for build in builds)


def backfilled_ticks(finder: OpenTickFinder, job: str) -> Iterator[Ticks]:
    """Yield the ticks of a job that a backfill is running, and the missing ones that it has queued."""
    yield from finder.queued_ticks(job)
    for ticks in finder.unfinished_ticks(job):
        if (run := finder.run_of(ticks)) and is_of_backfill(finder.table, run):
            yield ticks


def missing_ticks(finder: OpenTickFinder, job: str) -> Iterator[Ticks]:
    """Yield the open ticks of a job, except those that are merely late or already running again."""
    return (ticks for ticks in finder.open_ticks(job) if ticks.kind not in (OpenKind.OVERDUE, OpenKind.REPAIRING))


def repaired_ticks(finder: OpenTickFinder, job: str) -> Iterator[Ticks]:
    """Yield the ticks of a job that are in a backfill, or are running again after a failure."""
    yield from backfilled_ticks(finder, job)
    yield from (ticks for ticks in finder.open_ticks(job) if ticks.kind is OpenKind.REPAIRING)


def reads_any(
    finder: OpenTickFinder,
    days_by_job: Mapping[str, Periods],
    ticks_of: Callable[[OpenTickFinder, str], Iterable[Ticks]],
) -> bool:
    """Return whether some days read any of the upstream ticks that `ticks_of` selects."""
    for job, days in days_by_job.items():
        for upstream in inputs_of(finder.table, job):
            for ticks in ticks_of(finder, upstream):
                if ticks.state is TickState.NEW_PARTITION and fans_in(finder.table, job_of(job), ticks.key):
                    continue  # a fan-in runs without a new key's history
                if finder.needs(upstream).kind.closes_earlier or overlaps(days, ticks.first_ms - 1, ticks.last_ms):
                    return True
    return False
