"""The projects that get plain wording, because none of their jobs has a window."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterable
from typing import Final

from agent.errors import Refusal
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.plain_wording import hides_ticks
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.clock import loop_time
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.wording import choose_wording, is_plain

log: Final = logging.getLogger(__name__)

PATIENCE_S: Final = 1.0  # for the specs, because no request should wait long for its wording
AGAIN_S: Final = 30.0  # before specs that were unavailable are read again
SPECS_MAX: Final = 20_000  # remembered (P12)


def choose_for_new_jobs(table: Table, project: str, jobs: Iterable[JobSpec]) -> None:
    """Choose the wording of a plan or an apply, whose jobs count although they are not applied yet."""
    if is_plain() or not table.rows.jobs.get(project):
        choose_wording(plain=all(map(hides_ticks, jobs)))


class PlainProjects:
    """Finds these projects, and remembers them until a job changes."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._of_specs = Recent[str, bool](SPECS_MAX)
        self._names = frozenset[str]()
        self._job_changes = -1
        self._valid_until_s = 0.0

    async def names(self) -> frozenset[str]:
        """Return their names. While a job's spec is unavailable, the previous answer stands."""
        job_changes = self._catalog.table.job_changes
        if job_changes == self._job_changes and loop_time() < self._valid_until_s:
            return self._names
        try:
            async with asyncio.timeout(PATIENCE_S):
                projects = list(self._catalog.table.rows.jobs)
                self._names = frozenset([project for project in projects if await self._is_plain(project)])
            self._valid_until_s = math.inf
        except (BlobError, Refusal, TimeoutError) as error:
            log.debug("the wording of a project is unknown", extra={"error": str(error)})
            self._valid_until_s = loop_time() + AGAIN_S
        self._job_changes = job_changes
        return self._names

    async def _is_plain(self, project: str) -> bool:
        rows = list(self._catalog.table.rows.jobs.get(project, {}).values())
        async for row in in_slices(rows):
            if not await self._hides_ticks(row):
                return False
        return bool(rows)

    async def _hides_ticks(self, row: Job) -> bool:
        known = self._of_specs.get(row.spec)
        if known is None:
            known = self._of_specs.put(row.spec, hides_ticks((await self._catalog.job_blob(row)).job))
        return known
