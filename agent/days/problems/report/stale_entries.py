"""The entry of a report for the ticks that are stale because of one job or one deployment."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable, Collection, Sequence

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.deployments import shared_id
from agent.days.problems.problem_views import StaleGroupView, ticks_view
from agent.days.problems.removed_keys import dismissal_advice
from agent.days.problems.report.closed_remedies import add_dismissed_inputs
from agent.days.problems.report.lost_inputs import dismissed_inputs
from agent.days.problems.report.repair_options import stale_remedy
from agent.days.problems.scopes import JOBS_MAX, Scope, selection
from agent.days.problems.survey.survey import Survey, stale_id, total
from agent.days.problems.tick_ranges import FIRST_MS, LAST_MS, ByJob, Ticks
from agent.jobspec.coverage.gaps import data_days
from agent.jobspec.data_windows import DataDays
from agent.lineage import job_links
from agent.lineage.job_keys import job_of
from agent.lineage.partitions import family_key, removed_key
from agent.runtable.rows.schedule_rows import OnStale
from agent.runtable.rows.tick_rows import StaleCause, TickState
from agent.runtable.table import Table
from agent.service.auth.reach import namespace_of
from agent.service.data_days import DataDayFinder
from agent.service.job_groups import job_groups
from agent.util import text
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices, paced

StaleTables = Callable[[Table, Collection[str], Collection[str]], Awaitable[list[str]]]
"""Takes the roots and the jobs that they made stale, and returns their stale tables (`tables/affected.py`)."""


async def stale_entry(
    survey: Survey,
    roots: Sequence[str],
    by_job: ByJob,
    scope: Scope,
    list_length: int,
    days: DataDayFinder,
    tables_of: StaleTables,
) -> StaleGroupView:
    """Return the ticks that are stale because of a job, with the command that repairs them.

    Args:
        roots: the job whose data has changed, or several jobs with one `shared_id`.
        by_job: the ticks that are stale because of them.
        scope: the jobs for which the command is.
        list_length: how many jobs and tables are listed.
    """
    census = survey.census
    table = census.finder.table
    root = roots[0]
    group_id = stale_id(root) if len(roots) == 1 else shared_id(census, root)
    to_repair = await _jobs_to_repair(table, by_job, scope)
    shown = heapq.nsmallest(list_length, by_job)
    windows = await days.of_jobs([root, *shown, *to_repair[:JOBS_MAX]])

    starts = [ticks for path in roots for ticks in census.marked_as_failed(path)]
    for path in to_repair:
        starts += by_job[path]
    repairs_all = len(to_repair) == len(by_job)
    selected = selection(table, group_id, scope, starts, windows, whole=repairs_all)
    remedy = await paced(stale_remedy(census.finder, selected.arguments, starts))
    dismissed = {tick async for ticks in in_slices(starts) for tick in dismissed_inputs(survey.graph, ticks)}
    visible = (tick.key for tick in dismissed if not survey.graph.is_hidden_from_caller(tick.path))
    remedy.advice += dismissal_advice(table, visible)
    if to_name := _dismissed_to_name(table, dismissed, starts):
        add_dismissed_inputs(remedy, survey.graph, to_name, windows)
    automatic = [job_of(path) for path in shown if _is_repaired_automatically(table, path)]
    cause = census.cause_of(root)
    is_revised = cause is StaleCause.REVISION
    needs_operator = is_revised or bool(census.marked_as_failed(root) or dismissed)
    automatic_advice = []
    if automatic and not needs_operator:
        names = text.listed(dict.fromkeys(family_key(table, key)[1] for key in automatic))
        automatic_advice.append(f"prime usually repairs recent days of {names} by itself; see `prime backfill list`")

    tables = await tables_of(table, set(roots), by_job)
    project, job = job_of(root)
    return StaleGroupView(
        id=group_id,
        project=project,
        namespace=namespace_of(table, (project, job)),
        job=job,
        ticks=[ticks_view(table, by_job[path], TickState.STALE, windows) async for path in in_slices(shown)],
        stale_jobs=len(by_job),
        grouped_roots=job_groups(table, roots),
        grouped_jobs=job_groups(table, sorted(by_job)),
        stale_ticks=sum(map(total, by_job.values())),
        command=remedy.command_line,
        remedy=remedy.command,
        command_project=selected.project,
        narrowed=not repairs_all,
        tables=tables[:list_length],
        table_count=len(tables),
        advice=remedy.advice + automatic_advice,
        automatic_advice=automatic_advice,
        revision=table.rows.schedules[root].terms.revision if is_revised else None,
        revised_jobs=[job_of(path)[1] for path in roots[:list_length] if is_revised],
        revised_job_count=len(roots) if is_revised else 0,
        lookback=cause is StaleCause.LOOKBACK,
        forgotten_key=cause is StaleCause.FORGOTTEN_KEY,
        failed_run=cause is StaleCause.FAILED_RUN,
        data=await _stale_days(census.finder, by_job, days),
    )


def _dismissed_to_name(table: Table, dismissed: Collection[Ticks], stale: Sequence[Ticks]) -> list[Ticks]:
    """Return the dismissed inputs that the repair of some stale ticks should rerun.

    A removed key's inputs would probably fail again and block the other keys, so they wait until nothing else is left.
    """
    if all(removed_key(table, ticks.key) for ticks in stale):
        return list(dismissed)
    return [tick for tick in dismissed if not removed_key(table, tick.key)]


def _is_repaired_automatically(table: Table, path: str) -> bool:
    """Return whether a job has `on_stale: run` or a `lookback`, and its schedule is enabled."""
    schedule = table.rows.schedules.get(path)
    if schedule is None or not schedule.runs:
        return False
    return schedule.terms.on_stale is OnStale.RUN


async def _jobs_to_repair(table: Table, stale_jobs: Collection[str], scope: Scope) -> list[str]:
    """Return the stale jobs in a scope, and the stale jobs above them. If the scope has none, return all."""
    found = [path for path in stale_jobs if scope.has(table, path)]
    if not found or len(found) == len(stale_jobs):
        return list(stale_jobs)

    def stale_upstreams(path: str) -> list[str]:
        return [upstream for upstream in job_links.upstream_paths(table, path) if upstream in stale_jobs]

    return [path async for path in in_slices(breadth_first(found, stale_upstreams))]


async def _stale_days(finder: OpenTickFinder, by_job: ByJob, days: DataDayFinder) -> DataDays | None:
    """Return the days from the oldest to the newest of some stale ticks, or None if their jobs have no window.

    Late rows of 20 December outdate that day's report, and also the latest full rebuild, of 3 January. Only the day of
    the report says which data is wrong, so rebuilds count only if nothing else is stale.
    """
    jobs = [path for path in by_job if not finder.needs(path).kind.closes_earlier] or list(by_job)
    ranges = [ticks for path in jobs for ticks in by_job[path]]
    outermost = heapq.nsmallest(JOBS_MAX, ranges, key=FIRST_MS) + heapq.nlargest(JOBS_MAX, ranges, key=LAST_MS)
    windows = await days.of_jobs(ticks.path for ticks in outermost)
    of_ranges = (windows.of(ticks.path, ticks.first_ms, ticks.last_ms) for ticks in outermost)
    periods = {data for data in of_ranges if data is not None}
    if len(periods) <= 1:
        return next(iter(periods), None)
    return data_days(min(data.first for data in periods), max(data.last for data in periods))
