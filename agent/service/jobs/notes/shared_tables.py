"""The warnings about families whose SQL is not limited to one key's rows."""

from __future__ import annotations

from contextlib import suppress

from agent.jobspec.checks.partition_sql import partition_sql_warnings
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.runtable.indexes import families
from agent.service.jobs.job_validation import placed, scope_of
from agent.service.jobs.notes.deployment import Deployment
from agent.store.errors import BlobError


async def shared_table_warnings(deployment: Deployment) -> list[Problem]:
    """Check the families among some applied jobs against the tables that the project's families write."""
    context, catalog, project = deployment.context, deployment.catalog, deployment.project
    rows = catalog.table.rows
    applied = families.of_project(rows.families, project)
    written = [family.resources for family in applied.values() if deployment.reach.has(project, family.job.namespace)]
    shared = {name.lower() for resources in written for name in (resources.destination, *resources.destinations)}
    warnings: list[Problem] = []
    for blob in (blob for blob in deployment.blobs.values() if blob.job.name in applied):
        namespace = applied[blob.job.name].job.namespace
        scope = scope_of(context, project, namespace, catalog.plugins(project), rows.projects.get(project))
        with suppress(PluginError, SpecError, BlobError):  # these have their own messages
            assets = {path: await catalog.load(digest) for path, digest in blob.assets.items()}
            bundle = scope.bundle(await catalog.with_ticks(project, blob))
            found = await context.renderer.in_thread(project, partition_sql_warnings, bundle, assets, shared)
            warnings += placed(found, blob)
    return warnings
