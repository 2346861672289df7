"""Missing inputs, which keep the command in an alert from running its days."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from functools import partial

from agent.days.alerts import day_sets
from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.census.queued_ticks import is_of_backfill
from agent.days.problems.tick_ranges import Ticks
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of, record_of
from agent.lineage.partitions import family_key, fans_in
from agent.runtable.rows.base_row import NEVER
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.util.time_sets import Periods, common, overlaps, without


def inputs_of(table: Table, job: str) -> Iterator[str]:
    """Return the jobs that a job reads, directly or through builds."""
    return map(path_of, job_links.across_builds(table, job_of(job), job_links.upstreams))


def lacks_input(
    finder: OpenTickFinder,
    job: str,
    days: Periods,
    stale_builds: Container[str] = (),
    in_repair: Mapping[str, Periods] | None = None,
) -> bool:
    """Return whether a repair would leave out some days, because an input is missing or a rebuild is behind.

    in_repair: the missing days that the same repair would run, by job.
    """
    missing = partial(_missing_ticks, in_repair=in_repair or {})
    is_behind = (one in stale_builds or _is_unbuilt(finder, one) for one in inputs_of(finder.table, job))
    return any(is_behind) or reads_any(finder, job, days, missing) or _awaits_stuck_key(finder, job, days)


def _awaits_stuck_key(finder: OpenTickFinder, job: str, days: Periods) -> bool:
    """Return whether a fan-in reads a key's stale days that lack their own input, until it is loaded or dismissed."""
    for upstream in inputs_of(finder.table, job):
        stale = finder.stale_ticks(upstream)
        if stale and family_key(finder.table, job_of(upstream)) != job_of(upstream):
            stale_days = common(days, day_sets.of_ticks(finder.timelines, stale))
            if stale_days and lacks_input(finder, upstream, stale_days):
                return True
    return False


def _is_unbuilt(finder: OpenTickFinder, job: str) -> bool:
    """Return whether a full rebuild has yet to read the data that it has upstream. No tick of it need be missing."""
    record = record_of(finder.table, job_of(job))
    if record.builds or not job_links.may_be_build(finder.table, job_of(job)):
        return False
    is_in_command = not record.dismissed.is_empty
    return not is_in_command and any(finder.succeeded_ms(source) > NEVER for source in inputs_of(finder.table, job))


def backfilled_ticks(finder: OpenTickFinder, job: str) -> Iterator[Ticks]:
    """Yield the ticks of a job that a backfill is running, and the missing ones that it has queued."""
    yield from finder.queued_ticks(job)
    for ticks in finder.unfinished_ticks(job):
        if (run := finder.run_of(ticks)) and is_of_backfill(finder.table, run):
            yield ticks


def _missing_ticks(finder: OpenTickFinder, job: str, in_repair: Mapping[str, Periods]) -> Iterator[Ticks]:
    """Yield the open ticks of a job, except those that are merely late, already running again, or `in_repair`."""
    for ticks in finder.open_ticks(job):
        is_included = job in in_repair and not without(day_sets.of_ticks(finder.timelines, [ticks]), in_repair[job])
        if ticks.kind not in (OpenKind.OVERDUE, OpenKind.REPAIRING) and not is_included:
            yield ticks


def repaired_ticks(finder: OpenTickFinder, job: str) -> Iterator[Ticks]:
    """Yield the ticks of a job that are in a backfill, or are running again after a failure."""
    yield from backfilled_ticks(finder, job)
    yield from (ticks for ticks in finder.open_ticks(job) if ticks.kind is OpenKind.REPAIRING)


def reads_any(
    finder: OpenTickFinder, job: str, days: Periods, ticks_of: Callable[[OpenTickFinder, str], Iterable[Ticks]]
) -> bool:
    """Return whether some days read any of the upstream ticks that `ticks_of` selects."""
    for upstream in inputs_of(finder.table, job):
        for ticks in ticks_of(finder, upstream):
            if ticks.state is TickState.NEW_PARTITION and fans_in(finder.table, job_of(job), ticks.key):
                continue  # a fan-in runs without a new key's history
            if finder.needs(upstream).kind.closes_earlier or overlaps(days, ticks.first_ms - 1, ticks.last_ms):
                return True
    return False
