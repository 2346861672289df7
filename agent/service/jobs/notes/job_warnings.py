"""The checks that `job plan` and `job apply` run once the new jobs are in a run table.

An apply runs them on the live table, and a plan on a scratch copy (`warning_plans.py`). To add a check to both
commands, list it in `CROSS_JOB_CHECKS` or `EDIT_CHECKS`. Checks of a single file belong in `job_checker.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.job_blob import JobBlob, member_blob
from agent.lineage.job_keys import record_of
from agent.lineage.lost_writers import abandoned_tables, dropped_tables
from agent.lineage.partitions import family_key
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.window_rows import WindowUntil
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependencies import broken_circles, may_be_warned_of, missing_jobs
from agent.service.jobs.dependency_plans import abandoned_warnings
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.late_rows import LateRows, follower_window_problems
from agent.service.jobs.notes.batch_readers import BatchReaders
from agent.service.jobs.notes.build_changes import former_build_warnings
from agent.service.jobs.notes.followed_jobs import follower_warnings
from agent.service.jobs.notes.repeated_values import repeated_value_warnings
from agent.service.jobs.notes.schedule_notes import Before, revision_warnings, schedules_before
from agent.service.jobs.notes.shared_tables import shared_table_warnings
from agent.service.jobs.notes.value_expiry import expiry_warnings
from agent.service.schedules.status import TickFinder
from agent.store.errors import BlobError
from agent.util.pacing import paced


@dataclass(frozen=True, slots=True)
class Replaced:
    """The schedules, resources and former windows that some jobs had before a deployment, by job name."""

    schedules: Before
    resources: Mapping[str, JobResources]
    windows: Mapping[str, tuple[WindowUntil, ...]]

    @classmethod
    def of(cls, table: Table, project: str, names: Collection[str]) -> Replaced:
        """Read the rows from a table that does not contain the new versions yet."""
        names = [families.sample(table.rows, project, name) for name in names]
        stored = table.rows.resources.get(project, {})
        resources = {name: stored[name] for name in names if name in stored}
        windows = {name: record_of(table, (project, name)).windows for name in names}
        return cls(schedules_before(table, project, list(names)), resources, windows)


@dataclass(frozen=True, slots=True)
class Deployment:
    """Jobs that were just applied, or that a plan assumes to be.

    Attributes:
        catalog: already contains the new versions.
        blobs: the jobs to warn about, by name.
        reach: the jobs that a warning may name.
    """

    context: Context
    catalog: Catalog
    project: str
    blobs: Mapping[str, JobBlob]
    replaced: Replaced
    reach: Reach

    @property
    def table(self) -> Table:
        """The run table after the deployment."""
        return self.catalog.table

    def with_samples(self) -> Deployment:
        """Return the deployment with one member in place of each family, so that a family is checked once."""
        blobs = {}
        for name, blob in self.blobs.items():
            sample = families.sample(self.table.rows, self.project, name)
            if row := self.catalog.applied(self.project, sample):
                blobs[sample] = blob if sample == name else member_blob(blob, row.partition)
        return replace(self, blobs=blobs)


Check = Callable[[Deployment], Awaitable[Iterable[Problem]]]


async def cross_job_warnings(deployment: Deployment, unchanged: Collection[str]) -> tuple[Problem, ...]:
    """Check how the deployed jobs, and the unchanged jobs of the same command, fit in with all other jobs."""
    await asyncio.sleep(0)  # applying the command has used up this turn of the event loop
    await paced(deployment.table.graph_steps())
    of_families = await _run([_shared_tables], deployment)  # including those without a member to sample
    deployment = deployment.with_samples()
    unchanged = [families.sample(deployment.table.rows, deployment.project, name) for name in unchanged]
    blobs = {**deployment.blobs, **await _worth_checking(deployment, unchanged)}
    return of_families + await _run(CROSS_JOB_CHECKS, replace(deployment, blobs=blobs))


async def edit_warnings(deployment: Deployment) -> tuple[Problem, ...]:
    """Compare the deployed jobs with the versions that they replace."""
    return await _run(EDIT_CHECKS, deployment.with_samples())


async def _run(checks: Iterable[Check], deployment: Deployment) -> tuple[Problem, ...]:
    found: list[Problem] = []
    for check in checks:
        found += await check(deployment)
    return tuple(found)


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


async def _shared_tables(deployment: Deployment) -> Iterable[Problem]:
    blobs = deployment.blobs.values()
    return await shared_table_warnings(
        deployment.context, deployment.catalog, deployment.project, blobs, deployment.reach
    )


async def _missing_upstreams(deployment: Deployment) -> Iterable[Problem]:
    return missing_jobs(deployment.table, deployment.project, deployment.blobs, deployment.reach)


async def _inferred_cycles(deployment: Deployment) -> Iterable[Problem]:
    return broken_circles(deployment.table, deployment.project, deployment.blobs, deployment.reach)


async def _expiring_values(deployment: Deployment) -> Iterable[Problem]:
    context = deployment.context
    if context.values is None:
        return ()
    timing = partial(deployment.catalog.timing, deployment.project)
    return await expiry_warnings(deployment.blobs, timing, context.values.local.limits.keep_s, context.now_ms())


async def _repeated_values(deployment: Deployment) -> Iterable[Problem]:
    """Check the deployed jobs, and the readers of those with an end date, which may not be part of the command."""
    table = deployment.table
    project = deployment.project
    ending = [name for name, blob in deployment.blobs.items() if blob.job.schedule.end_date]
    downstream = {key for name in ending for key in table.graph.downstreams((project, name)) if key[0] == project}
    visible = {family_key(table, key) for key in downstream if deployment.reach.has_job(table, key)}
    readers = {families.sample(table.rows, *key) for key in visible} - deployment.blobs.keys()
    blobs = {**deployment.blobs, **await deployment.catalog.blobs_by_name(project, sorted(readers))}
    return await repeated_value_warnings(
        blobs, partial(deployment.catalog.timing, project), deployment.context.now_ms()
    )


async def _missed_batches(deployment: Deployment) -> Iterable[Problem]:
    spec_of = partial(deployment.catalog.applied_spec, deployment.project)
    return await BatchReaders(deployment.context, deployment.project, deployment.blobs, spec_of).warnings()


async def _missed_late_rows(deployment: Deployment) -> Iterable[Problem]:
    return await LateRows(deployment.catalog, deployment.project, deployment.blobs).warnings(deployment.reach)


async def _followers_without_ticks(deployment: Deployment) -> Iterable[Problem]:
    return follower_warnings(deployment.table, deployment.project, deployment.blobs, TickFinder(), deployment.reach)


async def _follower_windows(deployment: Deployment) -> Iterable[Problem]:
    """Check windows against the followed job's schedule. An apply rejects the errors that it can see beforehand."""
    blobs = list(deployment.blobs.values())
    try:
        found = await follower_window_problems(
            deployment.table, deployment.project, blobs, deployment.catalog.with_ticks
        )
    except BlobError:  # `prime problems` reports a lost spec
        return ()
    return [replace(problem, severity=Severity.WARNING) for problem in found]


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


async def _former_builds(deployment: Deployment) -> Iterable[Problem]:
    return former_build_warnings(deployment.table, deployment.project, deployment.replaced.schedules, deployment.blobs)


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
CROSS_JOB_CHECKS: Final[tuple[Check, ...]] = (
    _missing_upstreams,
    _inferred_cycles,
    _expiring_values,
    _repeated_values,
    _missed_batches,
    _missed_late_rows,
    _followers_without_ticks,
    _follower_windows,
)
EDIT_CHECKS: Final[tuple[Check, ...]] = (_lost_writers, _former_builds, _revisions_without_effect, _changed_time_zones)
