"""The check that no job consumes the return value of a job with `batch_size`, which has no value per tick."""

from __future__ import annotations

from collections.abc import Sequence

from agent.jobspec.checks.batch_checks import consumed_batches
from agent.jobspec.checks.batch_templates import KEY
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.runtable.indexes.dependencies import awaited_jobs
from agent.runtable.indexes.families import definitions
from agent.service.jobs.catalog import Catalog


async def batched_value_problems(catalog: Catalog, project: str, blobs: Sequence[JobBlob]) -> list[Problem]:
    """Return an error for each consumer of a batched job. Either of the two may be applied already."""
    new = {blob.job.name: blob for blob in blobs}
    batched = {(project, name) for name, blob in new.items() if blob.job.behavior.batch_size}
    consumed = {name for blob in blobs for name in blob.job.inputs or ()}
    if not batched and not consumed:
        return []
    related = {
        name: row
        for name, row in definitions(catalog.table.rows, project).items()
        if name not in new and (name in consumed or not batched.isdisjoint(awaited_jobs(row)))
    }
    stored = await catalog.job_blobs(list(related.values()))
    jobs = {name: stored[row.spec] for name, row in related.items() if row.spec in stored} | new
    return [
        Problem(new.get(name, jobs[consumer]).path, 1, 1, KEY if name in new else "inputs", message)
        for consumer, name, message in consumed_batches({name: blob.job for name, blob in jobs.items()})
    ]
