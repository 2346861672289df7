"""The warning for a fan-in that supports fewer keys than a set can have (docs/reference/partitions.md#limits)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.partitions import KEYS_MAX, NARROW_FAN_IN
from agent.jobspec.reads import Link
from agent.lineage import partitions
from agent.lineage.job_keys import job_named, path_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.runs.gates import FAN_IN_GATES_MAX, FAN_IN_TICKS_MAX
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.deployment import Deployment
from agent.service.jobs.partitions.wide_fan_ins import awaited_by_next_run
from agent.util.pacing import in_slices
from agent.util.text import listed


async def capacity_warnings(deployment: Deployment) -> Iterable[Problem]:
    """Warn about each fan-in that would stop running before the sets that it reads are full."""
    found = []
    async for name, blob in in_slices(deployment.blobs.items() if deployment.table.rows.families else ()):
        key = (deployment.project, name)
        upstreams = _growing_families(deployment.table, key, blob)
        capacity = await _capacity(deployment.catalog, key, upstreams) if upstreams else KEYS_MAX
        if capacity < KEYS_MAX:
            names = listed(sorted(family for _project, family in upstreams))
            text = f"this job can read at most {capacity} keys of {names}, and cannot run if there are more"
            found.append(warning_at(blob, "dependencies", text, NARROW_FAN_IN))
    return found


def _growing_families(table: Table, key: JobKey, blob: JobBlob) -> set[JobKey]:
    """Return the families with a named set that a job reads as a fan-in, including those without keys."""
    inferred = (partitions.family_key(table, upstream) for upstream in table.graph.inferred(key))
    declared = (job_named(key[0], dependency.job) for dependency in blob.job.dependencies if dependency.job)
    found = {(job[0], families.named(table.rows.families, job)) for job in (*inferred, *declared)}
    rows = {job: table.rows.families.get(path_of(job)) for job in found}
    return {job for job, row in rows.items() if row and row.set_name and not partitions.are_paired(table, key, job)}


async def _capacity(catalog: Catalog, key: JobKey, upstreams: Collection[JobKey]) -> int:
    """Return how many keys a fan-in can read, if each of these families has that many."""
    reader = await catalog.readers().of_job(key)
    ticks_per_key = 0
    for family in upstreams:
        windows = await catalog.windows(*family)
        if reader is not None and windows is not None:
            of_one_key = replace(reader, links={family: Link(windows.timeline, windows)}, builds={})
            ticks_per_key += awaited_by_next_run(catalog.table, of_one_key, family)
    return min(FAN_IN_GATES_MAX // len(upstreams), FAN_IN_TICKS_MAX // max(1, ticks_per_key))
