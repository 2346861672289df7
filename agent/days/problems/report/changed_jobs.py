"""Whether a job has changed since a run was accepted, so that a repair would do something else than a retry."""

from __future__ import annotations

import asyncio
from typing import Final

from agent.days.problems.survey.endings import Ending
from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Job
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import scope_of
from agent.store.errors import BlobError
from agent.util.recent import Recent

KEPT_MAX: Final = 10_000  # results in memory (P12)


class ChangedJobs:
    """The comparisons that were made."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._known = Recent[tuple[str, str], bool](KEPT_MAX)  # by bundle and applied spec

    async def since(self, key: JobKey, ending: Ending) -> bool:
        """Return whether spec, assets or files of a job differ from those of an ended run. False if that is unknown."""
        project, name = key
        job = self._catalog.applied(project, name)
        if job is None or not ending.bundle:  # the job is deleted, or the run's record is unavailable
            return False
        if job.updated_at_ms < ending.job_read_after_ms:  # the last apply was before the run got its copy of the job
            return False

        versions = (ending.bundle, job.spec)
        if (differs := self._known.get(versions)) is not None:
            return differs
        try:
            return self._known.put(versions, await self._compare(project, job, ending.bundle))
        except BlobError, Refusal:
            return False

    async def _compare(self, project: str, job: Job, bundle_id: str) -> bool:
        """Return whether an applied job differs from the stored bundle of a run. Raises BlobError, Refusal."""
        context = self._context
        of_run = await asyncio.to_thread(load_bundle, await context.load(bundle_id))
        blob = await self._catalog.job_blob(job)
        blob = await self._catalog.with_ticks(project, blob)
        scope = scope_of(context, project, job.namespace, self._catalog.plugins(project))
        return _content(of_run) != _content(scope.bundle(blob))


def _content(bundle: Bundle) -> object:
    """Return the parts of a bundle that the author of the job has written."""
    return bundle.job, bundle.assets, bundle.files
