"""Whether a job has changed since a run was accepted, so that a repair would do something else than a retry."""

from __future__ import annotations

import asyncio
from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import scope_of
from agent.service.problems.endings import Ending
from agent.service.problems.tick_ranges import job_of
from agent.store.errors import BlobError

KEPT_MAX: Final = 10_000  # results in memory (P12)


class ChangedJobs:
    """The comparisons that were made."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._known: dict[tuple[str, str], bool] = {}  # by bundle and applied spec

    async def since(self, key: str, ending: Ending) -> bool:
        """Return whether spec, assets or files of a job differ from those of a run. False if that is unknown."""
        context = self._context
        project, name = job_of(key)
        job = self._catalog.applied(project, name)
        if job is None or not ending.bundle or job.updated_at_ms < ending.made_ms:
            return False
        if (ending.bundle, job.spec) not in self._known:
            try:
                await context.fetch_missing([ending.bundle])
                own = await asyncio.to_thread(context.renderer.bundle, ending.bundle)
                blob = await self._catalog.with_ticks(project, await self._catalog.job_blob(job))
                applied = scope_of(context, project, job.namespace, self._catalog.plugins(project)).bundle(blob)
            except (BlobError, Refusal):
                return False
            if len(self._known) >= KEPT_MAX:
                self._known.clear()
            self._known[ending.bundle, job.spec] = _content(own) != _content(applied)
        return self._known[ending.bundle, job.spec]


def _content(bundle: Bundle) -> object:
    return bundle.job, bundle.assets, bundle.files
