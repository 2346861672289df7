"""Which ticks the new revisions of an apply would outdate (docs/failed.md)."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence

from agent.days.problems.survey.survey import stale_id
from agent.days.stale.examination import Examination
from agent.days.stale.tick_links import TickLinks
from agent.lineage import partitions
from agent.lineage.changes import needs_older
from agent.lineage.job_keys import path_of, schedule_of
from agent.lineage.times import Tick
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.runtable.ticks import revisions
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependency_plans import DependencyPlanView, PlannedRevisionView, RestatedView, terms_in
from agent.service.jobs.notes.schedule_notes import NO_EFFECT
from agent.util.time_sets import Periods, union


async def plan_revisions(catalog: Catalog, project: str, drafts: Sequence[bytes], reach: Reach) -> DependencyPlanView:
    """Return which ticks the new revisions in the drafts of an apply would make stale. Raises Refusal, BlobError.

    It counts only the ticks of jobs within the reach, by the dependencies that are applied now.

    `revisions` has an entry for each revised job, and `restates` the number of stale ticks of each affected job.
    `warnings` names the revisions without an effect.
    """
    planned = await asyncio.to_thread(terms_in, drafts)
    table = catalog.table
    read = catalog.readers().of_job
    plan = DependencyPlanView([], [])
    links = TickLinks(table, read)
    all_outdated = dict[JobKey, Periods]()
    examination = Examination(table, read, table.rows.results_count)
    for name, terms in planned.items():
        key = project, name
        row = schedule_of(table, key)
        applied_revision = 1 if row is None else row.terms.revision
        if terms is None or terms.revision == applied_revision:
            continue
        if not terms.scheduled:
            plan.warnings.append(f"{name}: its revision has no effect, because it has no schedule")
            continue
        if row is None or not reach.has_job(table, key):  # it has no ticks yet, or the caller may not read it
            continue
        if not revisions.has_effect(row, terms):  # the job has state, or another scheduler runs it
            plan.warnings.append(f"{name}: {NO_EFFECT}")
            continue
        outdated: dict[JobKey, Periods] = {}
        for member in families.expanded(table.rows, project, [name]):
            found = await examination.outdate((project, member), terms.revision_since, table.rows.time_ms)
            _merge_into(outdated, found)
        outdated = {job: ticks for job, ticks in outdated.items() if reach.has_job(table, job)}
        plan.revisions.append(await _view(table, links, key, outdated))
        _merge_into(all_outdated, outdated)
    for job, count in (await _counts(table, links, all_outdated)).items():
        plan.restates.append(RestatedView(path_of(job), count))
    return plan


def _merge_into(all_outdated: dict[JobKey, Periods], outdated: Mapping[JobKey, Periods]) -> None:
    """Add the ticks that one revision outdates to those of the others, so that each tick counts once."""
    for job, ticks in outdated.items():
        all_outdated[job] = union(all_outdated.get(job, ()), ticks)


async def _view(table: Table, links: TickLinks, key: JobKey, outdated: Mapping[JobKey, Periods]) -> PlannedRevisionView:
    """Return how many ticks the new revision of a job outdates, of its own and below it, and how to repair them."""
    below = await _counts(table, links, outdated)
    own_count = below.pop(key, 0)
    command = await _repair_command(table, links, key, outdated) if outdated else ""
    return PlannedRevisionView(path_of(key), own_count, below.total(), len(below), command)


async def _repair_command(table: Table, links: TickLinks, key: JobKey, outdated: Mapping[JobKey, Periods]) -> str:
    """Return the command that repairs the ticks which the new revision of a job outdates."""
    job = await links.job(key)
    needs_only_latest = job is not None and job.own.latest
    has_readers = any(other != key for other in outdated)
    _project, selection = key
    if needs_only_latest and has_readers:  # its name would not select the readers of its older ticks
        selection = f"--problem {stale_id(path_of(key))}"
    command = f"prime repair {selection} --stale"
    for other, ticks in outdated.items():
        if await _first_needs_older(table, links, other, ticks):
            return f"{command} --older"
    return command


async def _counts(table: Table, links: TickLinks, outdated: Mapping[JobKey, Periods]) -> Counter[JobKey]:
    """Count the outdated ticks by job, with all members under their family."""
    counts = Counter[JobKey]()
    for key, ticks in outdated.items():
        job = await links.job(key)
        count = 0 if job is None else sum(job.own.bundle.timeline.count(*span) for span in ticks)
        counts[partitions.family_key(table, key)] += count
    return counts


async def _first_needs_older(table: Table, links: TickLinks, key: JobKey, ticks: Periods) -> bool:
    """Return whether a repair needs `--older` for the first of these ticks."""
    job = await links.job(key)
    if job is None:
        return False
    after_ms, _through_ms = ticks[0]
    first_ms = job.own.bundle.timeline.next_ms(after_ms)
    return first_ms is not None and needs_older(table, job.own.kind, Tick(*key, first_ms))
