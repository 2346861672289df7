"""The changes to families that are rejected (docs/reference/partitions.md). All checks raise Refusal."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from agent.errors import Refusal
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.partitions import dependency_problem, folded
from agent.jobspec.render.compile import spec_file
from agent.lineage.job_keys import job_named, record_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, awaited_jobs
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.tick_rows import WITHOUT_RUN
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import invalid, placed
from agent.util.pacing import in_slices

MEMBERS_MAX: Final = 10_000  # in a project, including those of removed keys (P12)
TOO_MANY_MEMBERS: Final = (
    f"a project's partitioned jobs can have {MEMBERS_MAX} keys in total, including removed ones; "
    "delete old keys with `prime partition remove --forget`"
)


def member_count(rows: TableImage, project: str) -> int:
    """Return the number of members in a project."""
    return sum(len(family.keys) for family in families.of_project(rows.families, project).values())


def refuse_other_kind(table: Table, project: str, namespace: str, blob: JobBlob) -> None:
    """Reject adding or dropping `partitions`, or changing a family's set or namespace, once ticks have run."""
    job = blob.job
    family = table.rows.families.get(f"{project}/{job.name}")
    set_name = job.partitions if isinstance(job.partitions, str) else ""
    before = None if family is None else (family.set_name, family.job.namespace)
    after = (set_name, namespace) if job.partitions else None
    if before == after or families.definition(table.rows, project, job.name) is None:
        return
    records = (record_of(table, (project, name)) for name in families.expanded(table.rows, project, [job.name]))
    if any(not WITHOUT_RUN.issuperset(record.states.states) for record in records):
        change = "change its partition set or namespace" if before and after else "gain or lose `partitions`"
        cure = f"use a new name, or delete the old job first with `prime job delete {job.name}`"
        raise _at(blob, "partitions", f"{job.name} has already run, so it cannot {change}; {cure}")


def refuse_collisions(family: str, names: Collection[str], adopted: Collection[str] = ()) -> None:
    """Reject a family if one of these other jobs has a name that it reserves for its keys."""
    for name in names:
        if name.startswith(f"{family}.") and name not in adopted:
            text = (
                f"the partitioned job {family} reserves all names that start with '{family}.', but {name} is another "
                f"job; rename that job, or delete its definition and add its key so that {family} adopts it"
            )
            raise Refusal("partition_member", text, 422)


def refuse_respelled(blob: JobBlob, keys: Collection[str]) -> None:
    """Reject a fixed list that spells one of the family's earlier keys differently. It would load that key twice."""
    spellings: dict[str, str] = {}
    for key in keys:
        if (first := spellings.setdefault(folded(key), key)) != key:
            text = f"{key} differs from the job's earlier key {first} only in case or separators; keep using {first}"
            raise _at(blob, "partitions", text)


async def refuse_unmatched_keys(catalog: Catalog, changed: Collection[JobKey]) -> None:
    """Reject a declared dependency on a family whose keys do not match, if either side has changed."""
    rows = catalog.table.rows
    for project in rows.jobs:
        async for name, job in in_slices(families.definitions(rows, project).items()):
            upstreams = [key for key in awaited_jobs(job) if families.named(rows.families, key)]
            if upstreams and any(key in changed for key in ((project, name), *upstreams)):
                _refuse_unmatched(rows, project, job.namespace, await catalog.job_blob(job))


def _refuse_unmatched(rows: TableImage, project: str, namespace: str, blob: JobBlob) -> None:
    for number, dependency in enumerate(blob.job.dependencies):
        owner, _name = key = job_named(project, dependency.job)
        family = rows.families.get(f"{owner}/{families.named(rows.families, key)}")
        if family is None:
            continue
        keys = family.set_name or family.active
        if family.set_name and (owner, family.job.namespace) != (project, namespace):
            keys = f"{owner}/{family.job.namespace}/{family.set_name}"
        if text := dependency_problem(blob.job, dependency.job, keys):
            is_followed = dependency.job == blob.job.schedule.after
            raise _at(blob, "schedule.after" if is_followed else f"dependencies[{number}].job", text)


def _at(blob: JobBlob, key: str, text: str) -> Refusal:
    return invalid(placed([Problem(spec_file(blob.job), 1, 1, key, text)], blob))
