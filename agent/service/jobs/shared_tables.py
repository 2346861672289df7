"""The errors about families whose SQL reads all keys' rows from a table that another family writes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from agent.jobspec.checks.partition_sql import shared_read_problems
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.jobspec.job_blob import JobBlob
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import placed, scope_of
from agent.store.errors import BlobError


def family_resources(table: Table, project: str, reach: Reach) -> dict[str, JobResources]:
    """Return what the applied families of a project read and write, by name."""
    applied = families.of_project(table.rows.families, project)
    return {name: family.resources for name, family in applied.items() if reach.has(project, family.job.namespace)}


async def shared_table_errors(
    context: Context,
    catalog: Catalog,
    project: str,
    blobs: Iterable[tuple[str, JobBlob]],
    resources: Mapping[str, JobResources],
) -> list[Problem]:
    """Check families, each with its namespace, against the tables in the `resources` of all families."""
    shared = {name.lower() for one in resources.values() for name in (one.destination, *one.destinations)}
    errors: list[Problem] = []
    for namespace, blob in blobs:
        scope = scope_of(context, project, namespace, catalog.plugins(project), catalog.settings(project))
        with suppress(PluginError, SpecError, BlobError):  # these have their own messages
            assets = {path: await catalog.load(digest) for path, digest in blob.assets.items()}
            found = await context.renderer.in_thread(project, shared_read_problems, scope.bundle(blob), assets, shared)
            errors += placed(found, blob)
    return errors
