"""Which ticks the new revisions of an apply would outdate (docs/revisions.md)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from agent.jobspec.needed_ticks import needed_ticks
from agent.runtable.rows.tick_rows import Ranges, Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import revisions
from agent.runtable.ticks.schedules import key_of
from agent.runtable.ticks.tick_data import has_newer_data
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependency_plans import DependencyPlanView, PlannedRevisionView, RestatedView, terms_in
from agent.service.jobs.schedule_notes import NO_EFFECT
from agent.service.problems.survey import stale_id
from agent.service.stale.examination import Examination
from agent.service.stale.tick_links import TickLinks, job_of, parts


async def plan_revisions(catalog: Catalog, project: str, drafts: Sequence[bytes], reach: Reach) -> DependencyPlanView:
    """Return the `revisions`, `restates` and `warnings` for the drafts of an apply. Raises Refusal, BlobError.

    It counts only the ticks of jobs within the reach, by the dependencies that are applied now.
    """
    planned = await asyncio.to_thread(terms_in, drafts)
    table = catalog.table
    read = catalog.readers().of_job
    plan = DependencyPlanView([], [])
    links = TickLinks(table, read)
    together = dict[str, Ranges]()
    examination = Examination(table, read, table.rows.results_count)
    for name, terms in planned.items():
        key = key_of(project, name)
        row = table.rows.schedules.get(key)
        if terms is None or terms.revision == (1 if row is None else row.terms.revision):
            continue
        if not terms.scheduled:
            plan.warnings.append(f"{name}: its revision has no effect, because it has no schedule")
        if row is None or not terms.scheduled or not reach.has_job(table, key):
            continue
        if not revisions.has_effect(row, terms):
            plan.warnings.append(f"{name}: {NO_EFFECT}")
            continue
        found = await examination.outdate(key, terms.revision_since, table.rows.time_ms)
        found = {job: ticks for job, ticks in found.items() if reach.has_job(table, job)}
        plan.revisions.append(await _view(table, links, key, found))
        for job, ticks in found.items():
            for part in parts(ticks):
                together[job] = together.get(job, Ranges()).put(Span(*part, TickState.STALE))
    plan.restates.extend([RestatedView(job, await _count(links, job, ticks)) for job, ticks in together.items()])
    return plan


async def _view(table: Table, links: TickLinks, key: str, found: Mapping[str, Ranges]) -> PlannedRevisionView:
    below = [await _count(links, name, ticks) for name, ticks in found.items() if name != key]
    older = any([await _has_later_data(table, links, *each) for each in found.items()])
    job = await links.job(key)
    latest = job is not None and job.own.latest
    chosen = f"--problem {stale_id(key)}" if latest and below else job_of(key)[1]  # the readers of older ticks too
    command = f"prime repair {chosen} --stale{' --older' if older else ''}" if found else ""
    return PlannedRevisionView(key, await _count(links, key, found.get(key, Ranges())), sum(below), len(below), command)


async def _count(links: TickLinks, key: str, ticks: Ranges) -> int:
    job = await links.job(key)
    return 0 if job is None else sum(job.own.bundle.timeline.count(*part) for part in parts(ticks))


async def _has_later_data(table: Table, links: TickLinks, key: str, ticks: Ranges) -> bool:
    """Return whether a repair needs `--older` for the first of these ticks."""
    job = await links.job(key)
    if job is None or not needed_ticks(job.own.bundle.job, job.own.bundle.preset).by_window:
        return False
    first_ms = job.own.bundle.timeline.next_ms(next(parts(ticks))[0])
    return first_ms is not None and has_newer_data(table, *job_of(key), first_ms)
