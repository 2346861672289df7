"""The readers that all requests about tables share, each with what it keeps in memory."""

from __future__ import annotations

import asyncio
from weakref import ref

from agent.days.tables.data_ends import DataEnds
from agent.days.tables.failed_models import FailedModels
from agent.days.tables.index import TableIndex, build_index
from agent.days.tables.ledgers import Ledgers
from agent.days.tables.listings import Listings
from agent.days.tables.model_history import StoredReports
from agent.days.tables.model_results import Outcomes
from agent.days.tables.row_counts import TickRuns
from agent.runtable.table import Table
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.util.pacing import paced


class Shared:
    """The readers of one agent."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self.queries = Queries(context)
        self.ends = DataEnds(catalog)
        self.runs = TickRuns(context, catalog)
        self.listings = Listings(context, catalog)
        self.ledgers = Ledgers(context, catalog, self.listings)
        self.outcomes = Outcomes(context, self.listings)
        self.reports = StoredReports(context)
        self.failed = FailedModels(catalog, self.listings, self.outcomes, self.runs)
        self._index = TableIndex()
        self._index_version: tuple[ref[Table], int] | None = None
        self._building = asyncio.Lock()

    async def index(self) -> TableIndex:
        """Return the index of all tables. It is built again after a job has changed, or a snapshot was installed."""
        async with self._building:
            table = self._context.replica.table
            version = (ref(table), table.job_changes)  # a snapshot replaces the table
            if version != self._index_version:
                self._index = await paced(build_index(table))
                self._index_version = version
                self.ends.keep_only(self._index.written)
            return self._index
