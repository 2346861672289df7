"""The check of `trigger.success` and `@continuous` in new jobs against the applied ones."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from agent.jobspec.checks.trigger_checks import Links, conflicts
from agent.jobspec.errors import Position, Problem
from agent.jobspec.job_blob import JobBlob
from agent.runtable.indexes.dependencies import awaited_jobs
from agent.runtable.indexes.families import definitions
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.schedule_rows import Starts
from agent.runtable.table import Table


def trigger_problems(
    table: Table, project: str, blobs: Sequence[JobBlob], namespaces: Mapping[str, str]
) -> list[Problem]:
    """Return the errors that applying these jobs would cause. `namespaces` has that of each job, by name."""
    new = {blob.job.name: Links.of(project, namespaces[blob.job.name], blob.job) for blob in blobs}
    if not table.rows.triggered and not any(links.is_continuous or links.success for links in new.values()):
        return []
    applied = {name: _links(table, project, name, row) for name, row in definitions(table.rows, project).items()}
    by_name = {blob.job.name: blob for blob in blobs}
    problems = []
    for name, key, message in conflicts(applied | new, new, is_complete=not table.is_test(project)):
        blob = by_name[name]
        problems.append(Problem(*blob.positions.get(key, Position(blob.path, 1, 1)), key, message))
    return problems


def _links(table: Table, project: str, name: str, job: Job) -> Links:
    path = f"{project}/{name}"
    row = table.rows.triggered.get(path)
    starts = Starts() if row is None else row.starts
    awaited = tuple(upstream for owner, upstream in awaited_jobs(job) if owner == project)
    return Links(job.namespace, starts.continuous, path in table.rows.families, starts.success, awaited)
