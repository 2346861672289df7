"""The entry of a report for the ticks that are stale because of one job."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable

from agent.lineage import job_links
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.service.auth.reach import namespace_of
from agent.service.data_days import DataDayFinder
from agent.service.problems.problem_views import StaleGroupView, ticks_view
from agent.service.problems.repair_options import stale_remedy
from agent.service.problems.scopes import JOBS_MAX, Scope, selection
from agent.service.problems.survey import Census, stale_id, total
from agent.service.problems.tick_ranges import job_of
from agent.util.pacing import Steps, in_slices, paced


async def stale_entry(census: Census, root: str, scope: Scope, listed: int, days: DataDayFinder) -> StaleGroupView:
    """Return the ticks that are stale because of a job, with the command that repairs them.

    Args:
        root: the job whose data has changed.
        scope: the jobs for which the command is.
        listed: how many jobs and tables are listed.
    """
    table = census.finder.table
    by_job = census.stale_by[root]
    to_repair = await paced(_jobs_to_repair(table, by_job, scope))
    shown = heapq.nsmallest(listed, by_job)
    windows = await days.of_jobs([root, *shown, *to_repair[:JOBS_MAX]])

    starts = census.marked(root)
    for key in to_repair:
        starts += by_job[key]
    repairs_all = len(to_repair) == len(by_job)
    arguments = selection(table, stale_id(root), scope, starts, windows, whole=repairs_all)
    remedy = await paced(stale_remedy(census.finder, arguments, starts))

    tables = await paced(_written_tables(table, sorted(by_job)))
    project, job = job_of(root)
    return StaleGroupView(
        id=stale_id(root),
        project=project,
        namespace=namespace_of(table, (project, job)),
        job=job,
        ticks=[ticks_view(table, by_job[key], TickState.STALE, windows) async for key in in_slices(shown)],
        stale_jobs=len(by_job),
        stale_ticks=sum(map(total, by_job.values())),
        command=remedy.command,
        narrowed=not repairs_all,
        tables=tables[:listed],
        table_count=len(tables),
        advice=remedy.advice,
        revision=census.revision(root),
    )


def _jobs_to_repair(table: Table, stale_jobs: Collection[str], scope: Scope) -> Steps[list[str]]:
    """Return the stale jobs in a scope, and the stale jobs above them. If the scope has none, return all."""
    found = [key for key in stale_jobs if scope.has(table, key)]
    if not found or len(found) == len(stale_jobs):
        return list(stale_jobs)
    seen = set(found)
    for key in found:  # grows in the loop
        for upstream in map("/".join, job_links.upstreams(table, job_of(key))):
            if upstream in stale_jobs and upstream not in seen:
                seen.add(upstream)
                found.append(upstream)
        yield
    return found


def _written_tables(table: Table, keys: Iterable[str]) -> Steps[list[str]]:
    """Return the tables that some jobs write, each once, in the order of the jobs."""
    found: dict[str, None] = {}
    for key in keys:
        found |= dict.fromkeys(job_links.written_by(table, job_of(key)))
        yield
    return list(found)
