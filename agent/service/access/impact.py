"""What a policy that is not applied yet would do to the applied jobs and the unfinished runs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.errors import PluginError, Position, Problem, Severity
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.yaml_document import nearest
from agent.project.access_file import AccessFile
from agent.project.ci_claims import risks_of
from agent.runtable.indexes.ready_queue import need_of
from agent.runtable.indexes.table_claims import Claims
from agent.runtable.rows.access_rows import Access
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.table import Table
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_policy import objections
from agent.service.jobs.job_validation import Scope, known_executors, scope_of
from agent.util.pacing import in_batches, in_slices


class AffectedJobView(msgspec.Struct, frozen=True):
    """An applied job against which a policy has something.

    - `effect`: `refused`: it gets no more runs. `no_upstream`: it runs, but the readers of what it writes do not wait
      for it. `unchecked`: this agent cannot read it now.
    """

    project: str
    namespace: str
    job: str
    effect: str
    why: str


async def affected_jobs(context: Context, catalog: Catalog, access: Access) -> list[AffectedJobView]:
    """Return the applied jobs that a policy has something against, the refused ones first. It reads every job."""
    table = context.replica.table
    claims = Claims(access)
    found = list[AffectedJobView]()
    if access.namespaces is not None:
        for project in sorted(table.rows.jobs):
            if table.is_test(project):
                continue
            scopes: dict[str, Scope] = {}
            resources = dict(table.rows.resources.get(project, {}))
            async for jobs in in_batches(sorted(table.rows.jobs.get(project, {}).items())):
                for namespace in {job.namespace for _name, job in jobs} - scopes.keys():
                    scope = scope_of(context, project, namespace, catalog.plugins(project))
                    scopes[namespace] = replace(scope, policy=access.policy(project, namespace), claims=claims)
                blobs = await catalog.job_blobs([job for _name, job in jobs])
                found += await asyncio.to_thread(_affected, jobs, scopes, blobs, resources)
    return sorted(found, key=lambda one: one.effect != "refused")


def _affected(
    jobs: Sequence[tuple[str, Job]],
    scopes: Mapping[str, Scope],
    blobs: Mapping[str, JobBlob],
    resources: Mapping[str, JobResources],
) -> list[AffectedJobView]:
    found = []
    for name, job in jobs:
        scope = scopes[job.namespace]
        if verdict := _verdict(scope, blobs.get(job.spec), resources.get(name, JobResources())):
            found.append(AffectedJobView(scope.project, job.namespace, name, *verdict))
    return found


def _verdict(scope: Scope, blob: JobBlob | None, resources: JobResources) -> tuple[str, str] | None:
    """Return the effect on one job, and why."""
    if blob is None:
        return "unchecked", "the job's definition is not on this agent"
    try:
        planned = bundles.plan(scope.bundle(blob))
    except (Refusal, PluginError) as error:
        return "unchecked", str(error)
    for key, why in objections(scope, blob.job, planned):
        return "refused", f"{key}: {why}"
    assert scope.claims is not None
    unclaimed = scope.claims.refused(scope.project, scope.namespace, resources)
    return ("no_upstream", f"its namespace may not claim {unclaimed[0]}") if unclaimed else None


async def barred_runs(table: Table, access: Access) -> list[str]:
    """Return the unfinished runs with an instance that a policy would not let start."""
    return [
        run.id
        async for run in in_slices(list(table.rows.runs.values()) if access.namespaces is not None else ())
        if any(need_of(run, one, access).barred for one in run.instances if not (one.final or one.open_attempt))
    ]


def warnings_of(table: Table, file: AccessFile, path: str) -> Iterator[Problem]:
    """Yield the warnings about a valid file."""
    for key, text in (*_risky_bindings(file.access), *_lacking(table, file.access)):
        yield Problem(*file.positions.get(key, Position(path, 1, 1)), key, text, Severity.WARNING)


def _risky_bindings(access: Access) -> Iterator[tuple[str, str]]:
    for number, binding in enumerate(access.bindings):
        if (issuer := access.issuers[binding.issuer]).audience:
            yield from ((f"bindings[{number}].claims", risk) for risk in risks_of(binding, issuer.url))


def _lacking(table: Table, access: Access) -> Iterator[tuple[str, str]]:
    """Yield what a file names and the cluster lacks. It may be a misspelling, or still come."""
    executors = known_executors(table)
    agents = table.rows.agents.values()
    for scope, policy in (access.namespaces or {}).items():
        found = {}
        if unknown := [name for name in policy.executors if name not in executors]:
            found["executors"] = f"no agent supports the executor {unknown[0]!r}{nearest(unknown[0], executors)}"
        if not any(agent.labels.items() >= set(policy.agents) for agent in agents):
            found["agents"] = "no agent has all these labels, so the namespace's tasks will wait until one does"
        yield from ((f"namespaces.{scope}.{key}", text) for key, text in found.items())
