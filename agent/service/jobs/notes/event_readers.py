"""Finds the scheduled jobs that wait for an event job, or read what one writes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

from agent.jobspec.checks.event_readers import endless_waits, is_event_job, late_events, misses_late_events
from agent.jobspec.checks.review import review
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.lineage.job_keys import applied_job
from agent.runtable.indexes.dependencies import JobKey
from agent.service.jobs.dependencies import relative_name, seen_resource
from agent.service.jobs.job_validation import placed
from agent.service.jobs.notes.deployment import Deployment
from agent.util.pacing import in_slices
from agent.util.table_names import short_name


async def event_reader_warnings(deployment: Deployment, names: Iterable[str]) -> tuple[Problem, ...]:
    """Check some of the project's jobs. Only the specs of those with an event job upstream are loaded."""
    project, graph = deployment.project, deployment.table.graph
    found: list[Problem] = []
    async for name in in_slices(names):
        key = (project, name)
        row = applied_job(deployment.table, key)
        if row is None or not row.interval:
            continue
        awaited = await _event_jobs(deployment, graph.upstreams(key))
        writers = await _event_jobs(deployment, graph.unscheduled(key))
        if not (awaited or writers):
            continue
        blob = deployment.blobs.get(name) or (await deployment.catalog.blobs_by_name(project, [name])).get(name)
        if blob is not None:
            warnings = [*endless_waits(project, blob.job, [relative_name(project, job) for job in awaited])]
            warnings += await _late_events(deployment, key, blob, writers)
            found += review(blob.job, placed(warnings, blob))
    return tuple(found)


async def _event_jobs(deployment: Deployment, keys: Iterable[JobKey]) -> list[JobKey]:
    """Return the event jobs among some jobs, as far as the caller may see them."""
    found = []
    for key in keys:
        row = applied_job(deployment.table, key)
        if row is None or row.interval or not deployment.reach.has_job(deployment.table, key):
            continue
        if is_event_job(await deployment.catalog.applied_spec(*key)):
            found.append(key)
    return found


async def _late_events(deployment: Deployment, key: JobKey, blob: JobBlob, writers: Sequence[JobKey]) -> list[Problem]:
    windows = await deployment.catalog.windows(*key) if writers else None
    if windows is None or not misses_late_events(blob.job, windows):
        return []
    project, table = deployment.project, deployment.table
    resource = seen_resource(table.graph, key, writers[0], partial(deployment.reach.has_job, table))
    return [late_events(blob.job, relative_name(project, writers[0]), short_name(resource, project))]
