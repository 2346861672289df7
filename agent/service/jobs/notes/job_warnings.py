"""The checks that `job plan` and `job apply` run once the new jobs are in a run table.

An apply runs them on the live table, and a plan on a scratch copy (`warning_plans.py`). `CLUSTER_CHECKS` and
`EDIT_CHECKS` need the cluster's state. Any other check belongs in `project/checks/between/`, or for a single job in
`jobspec/checks/job_findings.py`, so that `job validate` runs it too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import replace
from functools import partial
from typing import Final

from agent.jobspec.errors import Problem, as_forecast
from agent.jobspec.job_blob import JobBlob
from agent.lineage.graph_warnings import graph_warnings
from agent.lineage.job_keys import record_of
from agent.lineage.lost_writers import abandoned_tables, dropped_tables
from agent.lineage.partitions import family_key
from agent.runtable.indexes import families
from agent.service.jobs.dependencies import may_be_warned_of, missing_jobs
from agent.service.jobs.dependency_plans import abandoned_warnings
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.linked_jobs import LinkedJobs
from agent.service.jobs.notes.build_changes import former_build_warnings
from agent.service.jobs.notes.deployment import Deployment
from agent.service.jobs.notes.followed_jobs import follower_warnings
from agent.service.jobs.notes.locked_params import locked_param_warnings
from agent.service.jobs.notes.schedule_notes import revision_warnings
from agent.service.jobs.notes.value_expiry import expiry_warnings
from agent.service.jobs.shared_tables import family_resources, shared_table_errors
from agent.util.pacing import paced
from agent.util.timestamps import moment

Check = Callable[[Deployment], Awaitable[Iterable[Problem]]]


async def cross_job_warnings(deployment: Deployment, unchanged: Collection[str]) -> tuple[Problem, ...]:
    """Check how the deployed jobs, and the unchanged jobs of the same command, fit in with all other jobs."""
    await asyncio.sleep(0)  # applying the command has used up this turn of the event loop
    await paced(deployment.table.graph_steps())
    found = await _shared_tables(deployment)  # including the families without a member to sample
    sampled = deployment.with_samples()
    samples = [families.sample(deployment.table.rows, deployment.project, name) for name in unchanged]
    found += await _of_graph(sampled, dict.fromkeys((*sampled.blobs, *samples)))
    worth_checking = await _worth_checking(sampled, samples)
    linked = LinkedJobs(deployment.catalog, deployment.project, deployment.reach)
    found += await linked.warnings({**deployment.blobs, **worth_checking}, moment(deployment.context.now_ms()))
    return (*found, *await _run(CLUSTER_CHECKS, replace(sampled, blobs={**sampled.blobs, **worth_checking})))


async def edit_warnings(deployment: Deployment) -> tuple[Problem, ...]:
    """Compare the deployed jobs with the versions that they replace."""
    return await _run(EDIT_CHECKS, deployment.with_samples())


async def _run(checks: Iterable[Check], deployment: Deployment) -> tuple[Problem, ...]:
    found: list[Problem] = []
    for check in checks:
        found += await check(deployment)
    return tuple(found)


async def _shared_tables(deployment: Deployment) -> list[Problem]:
    """Tell a plan which families an apply would reject, because they read the rows of other keys."""
    project = deployment.project
    applied = families.of_project(deployment.table.rows.families, project)
    blobs = [(applied[name].job.namespace, blob) for name, blob in deployment.blobs.items() if name in applied]
    resources = family_resources(deployment.table, project, deployment.reach)
    errors = await shared_table_errors(deployment.context, deployment.catalog, project, blobs, resources)
    return [as_forecast(error) for error in errors]


async def _worth_checking(deployment: Deployment, unchanged: Collection[str]) -> dict[str, JobBlob]:
    """Load only those unchanged jobs that can get a warning, because a project may have thousands."""
    if not unchanged:
        return {}
    table = deployment.table
    project = deployment.project
    downstream = {key for name in deployment.blobs for key in table.graph.downstreams((project, name))}
    names = [*may_be_warned_of(table, project, unchanged)]
    names += [name for name in unchanged if (project, name) in downstream]
    return await deployment.catalog.blobs_by_name(project, names)


async def _of_graph(deployment: Deployment, names: Collection[str]) -> list[Problem]:
    """Check the inferred dependencies. This needs only rows, so it covers every unchanged job."""
    table, project, reach = deployment.table, deployment.project, deployment.reach
    visible = reach.jobs_of(table, project)
    scheduled = {name: family_key(table, (project, name))[1] for name, job in visible.items() if job.interval}
    resources = {owner: dict(some) for owner, some in table.rows.resources.items()}  # the table changes meanwhile
    warnings = graph_warnings(project, table.graph, resources, names, scheduled, partial(reach.has_job, table))
    found = await asyncio.to_thread(lambda: list(warnings))
    blobs = await deployment.catalog.blobs_by_name(project, {name for name, _key, _text in found})
    return [warning_at(blobs[name], key, text) for name, key, text in found if name in blobs]


async def _missing_upstreams(deployment: Deployment) -> Iterable[Problem]:
    return missing_jobs(deployment.table, deployment.project, deployment.blobs, deployment.reach)


async def _lost_writers(deployment: Deployment) -> Iterable[Problem]:
    """Warn about each table that still has readers, but that only the replaced versions wrote.

    The warning's key is `writes.TABLE`, so that the CLI can drop it if a later request adds another writer.
    """
    project = deployment.project
    rows = deployment.table.rows
    dropped = dropped_tables(deployment.replaced.resources, rows.resources.get(project, {}))
    if not dropped:
        return ()
    resources = {owner: dict(some) for owner, some in rows.resources.items()}  # the table changes meanwhile
    alone = {name for name, row in rows.projects.items() if row.for_tests}
    abandoned = await asyncio.to_thread(abandoned_tables, project, dropped, resources, alone)
    found: list[Problem] = []
    for one, text in abandoned_warnings(project, abandoned, partial(deployment.reach.has_job, deployment.table)):
        if blob := deployment.blobs.get(one.writer):
            found.append(warning_at(blob, f"writes.{one.table}", text))
    return found


async def _revisions_without_effect(deployment: Deployment) -> Iterable[Problem]:
    return revision_warnings(deployment.table, deployment.project, deployment.replaced.schedules, deployment.blobs)


async def _changed_time_zones(deployment: Deployment) -> Iterable[Problem]:
    project = deployment.project
    before = deployment.replaced.windows
    edited = [name for name in before if before[name] != record_of(deployment.table, (project, name)).windows]
    found: list[Problem] = []
    for name, text in (await deployment.catalog.zone_warnings(project, edited)).items():
        if blob := deployment.blobs.get(name):
            found.append(warning_at(blob, "schedule.location", text))
    return found


# These read only the resulting jobs, so an apply that takes several requests can repeat them after the last one.
CLUSTER_CHECKS: Final[tuple[Check, ...]] = (
    _missing_upstreams,
    expiry_warnings,
    follower_warnings,
    locked_param_warnings,
)
EDIT_CHECKS: Final[tuple[Check, ...]] = (
    _lost_writers,
    former_build_warnings,
    _revisions_without_effect,
    _changed_time_zones,
)
