"""What one request sees of the tables: their states, and the dbt models of their writers."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from weakref import ref

from agent.runtable.table import Table
from agent.service.auth.reach import Reach, namespace_of
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.tick_ranges import job_of
from agent.service.queries import Queries
from agent.service.tables.failed_models import Damage, FailedModels
from agent.service.tables.index import Entry, TableIndex, build_index
from agent.service.tables.listings import NO_MODELS, Listing, Listings
from agent.service.tables.model_history import RUNS, History, StoredReports
from agent.service.tables.model_results import Outcomes
from agent.service.tables.progress import DataEnds, Progress, TableState, progress_of, state_of
from agent.service.tables.row_counts import TickRuns
from agent.store.history.listing import RunFilter
from agent.util.pacing import in_slices, paced


class Shared:
    """The readers that all requests share, each with what it keeps in memory."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self.queries = context, Queries(context)
        self.ends, self.runs, self.listings = DataEnds(catalog), TickRuns(context, catalog), Listings(context, catalog)
        self.outcomes, self.reports = Outcomes(context, self.listings), StoredReports(context)
        self.failed = FailedModels(self.listings, self.outcomes, self.runs)
        self._index = TableIndex()
        self._made_of: tuple[ref[Table], int] | None = None  # the run table, and its `job_changes`
        self._making = asyncio.Lock()

    async def index(self) -> TableIndex:
        """Return the index. It is made again only after a job has changed."""
        async with self._making:
            table = self._context.replica.table
            if (made_of := (ref(table), table.job_changes)) != self._made_of:
                self._index, self._made_of = await paced(build_index(table)), made_of
                self.ends.keep_only(self._index.written)
            return self._index


class Look:
    """The view of one request. Jobs are `project/job`."""

    def __init__(self, shared: Shared, index: TableIndex, finder: OpenTickFinder, reach: Reach) -> None:
        self.shared, self.index, self.finder, self.reach = shared, index, finder, reach
        self._progress: dict[tuple[str, tuple[int, ...]], Progress] = {}
        self._listings: dict[str, Listing] = {}
        self._damage: dict[str, dict[int, Damage]] = {}
        self._histories: dict[str, History] = {}

    async def listings(self, keys: Collection[str]) -> dict[str, Listing]:
        """Return the listing of each of some jobs, which is empty for most."""
        if unread := [key for key in keys if key not in self._listings]:
            self._listings |= dict.fromkeys(unread, NO_MODELS) | await self.shared.listings.of_jobs(unread)
        return {key: self._listings[key] for key in keys}

    async def read(self, entries: Iterable[Entry]) -> None:
        """Read what the states of some tables need. Without that, a model has the state of its whole job."""
        keys = {key async for entry in in_slices(entries) for key in entry.writers if key not in self._damage}
        for key, listing in (await self.listings(keys)).items():
            ticks = self.finder.open_ticks(*job_of(key)) if listing.of else ()
            self._damage[key] = await self.shared.failed.of_ticks(self.finder, ticks) if ticks else {}

    def spared(self, key: str, entry: Entry) -> tuple[int, ...]:
        """Return the missing ticks of a job that do not count for one of its tables."""
        return tuple(tick_ms for tick_ms, one in self._damage.get(key, {}).items() if entry.identity in one.spared)

    def progress_of(self, key: str, entry: Entry | None = None) -> Progress:
        """Return the progress of a job, or that of one of its tables."""
        spared = () if entry is None else self.spared(key, entry)
        if (key, spared) not in self._progress:
            self._progress[key, spared] = progress_of(self.finder, key, spared)
        return self._progress[key, spared]

    def progress(self, entry: Entry) -> dict[str, Progress]:
        """Return the progress of a table by each of its writers."""
        return {key: self.progress_of(key, entry) for key in entry.writers}

    def state(self, entry: Entry) -> TableState:
        """Return the state of a table."""
        return state_of(list(self.progress(entry).values()))

    def sees(self, entry: Entry) -> bool:
        """Return whether the caller may know a table."""
        return entry.is_visible(self.finder.table, self.reach)

    def own(self, keys: Iterable[str]) -> list[str]:
        """Return those of some jobs that the caller may read."""
        return [key for key in keys if self.reach.has_job(self.finder.table, key)]

    def readers(self, entry: Entry) -> list[str]:
        """Return the readers that the caller may know: as in the graph, its own and the neighbours of its jobs."""
        return list(entry.readers) if self.own(entry.writers) else self.own(entry.readers)

    def has_one_table(self, key: str) -> bool:
        """Return whether the output `rows` of a job is that of a table."""
        return len(self.index.written[key]) == 1

    def runs_of(self, key: str, state: str | None = None) -> RunFilter:
        """Return the filter for the runs that a job has in its present namespace (P8)."""
        project, name = job = job_of(key)
        return RunFilter(project=project, namespace=namespace_of(self.finder.table, job), job=name, state=state)

    async def builder(self, entry: Entry) -> tuple[str, History] | None:
        """Return the caller's first job that builds a table as a dbt model, and its history. None: there is none."""
        listings = await self.listings(self.own(entry.writers))
        if (key := next((key for key, one in listings.items() if entry.identity in one.of), None)) is None:
            return None
        if key not in self._histories:
            runs = (await self.shared.queries.page(self.runs_of(key), RUNS)).runs
            self._histories[key] = History(listings[key], runs, self.shared.outcomes, self.shared.reports)
        return key, self._histories[key]
