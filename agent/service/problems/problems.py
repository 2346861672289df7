"""The use case: what is wrong, and what repairs it."""

from __future__ import annotations

from agent.errors import Refusal
from agent.runtable import levels
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.problems.job_needs import JobNeeds
from agent.service.problems.open_ticks import OpenTickFinder


class Problems:
    """The open and the stale ticks of all jobs."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._needs = JobNeeds(context, catalog)

    @property
    def available(self) -> bool:
        """Whether the cluster keeps tick records."""
        return self._context.replica.table.rows.level >= levels.OPEN_TICKS

    async def finder(self) -> OpenTickFinder:
        """Return the finder of open ticks for one request. Raises Refusal("feature_level")."""
        if not self.available:
            text = f"open ticks need feature level {levels.OPEN_TICKS}; upgrade all agents of the cluster first"
            raise Refusal("feature_level", text, 409)
        needs = await self._needs.read()
        return OpenTickFinder(self._context.replica.table, needs, self._context.now_ms())
