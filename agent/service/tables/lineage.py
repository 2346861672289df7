"""From which tables a job makes each table that it writes, and the dbt model of a table."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable
from typing import Final

from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Model
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.problems.tick_ranges import job_of
from agent.service.queries import Queries
from agent.service.tables.index import Entry, TableIndex, identity
from agent.service.tables.model_results import newest_result
from agent.service.tables.views import ModelView
from agent.store.errors import BlobError
from agent.util.table_names import whole_name

log = logging.getLogger(__name__)

GRAPHS_MAX: Final = 16  # P12: of dbt jobs, in memory


class _Models:
    """The dbt models of a job. Tables are known by their `identity`.

    Attributes:
        of: the models that build each table, one for each step or item that selects it.
        above, below: the tables directly above each of its models, and its models directly below each table.
    """

    def __init__(self, project: str, asset: bytes | None = None) -> None:
        self.of: dict[str, list[Model]] = {}
        self.above: dict[str, list[str]] = {}
        self.below: dict[str, list[str]] = {}
        for model in dbt_models.decode(asset).models if asset is not None else ():
            table, *reads = (identity(whole_name(name, project)) for name in (model.table, *model.reads))
            self.of.setdefault(table, []).append(model)
            self.above.setdefault(table, []).extend(reads)
            for read in reads:
                self.below.setdefault(read, []).append(table)


class Lineage:
    """The links between tables. Those of dbt models follow dbt's graph. Any other depends on all that its job reads."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self._catalog, self._queries = context, catalog, Queries(context)
        self._graphs: dict[tuple[str, str], _Models] = {}  # by project and asset

    async def inputs(self, index: TableIndex, key: str, written: Entry) -> Collection[Entry]:
        """Return the tables from which a job (`project/job`) makes one that it writes."""
        above = (await self._models(key)).above.get(identity(written.name))
        found = index.read.get(key, ()) if above is None else map(index.by_identity.get, dict.fromkeys(above))
        return [entry for entry in found if entry is not None and entry is not written]

    async def outputs(self, index: TableIndex, key: str, source: Entry) -> Collection[Entry]:
        """Return the tables that a job makes directly from one that it reads or writes."""
        written, is_read = index.written.get(key, ()), source in index.read.get(key, ())
        models = await self._models(key) if len(written) > 1 else _Models("")  # a table can have thousands of readers
        below = set(models.below.get(identity(source.name), ()))
        names = ((entry, identity(entry.name)) for entry in written if entry is not source)
        return [entry for entry, name in names if (name in below if name in models.of else is_read)]

    async def model(self, writers: Iterable[str], written: Entry) -> ModelView | None:
        """Return the dbt model of a table, None if it is none. The writers are those that the caller may read."""
        for key in writers:
            models, job = (await self._models(key)).of.get(identity(written.name)), self._catalog.applied(*job_of(key))
            if models and job is not None:
                return await newest_result(self._context, self._queries, job_of(key), job.namespace, models)
        return None

    async def _models(self, key: str) -> _Models:
        project, job = job_of(key)[0], self._catalog.applied(*job_of(key))
        try:
            blob = await self._catalog.job_blob(job) if job is not None else None
            asset = blob.assets.get(dbt_models.ASSET) if blob and dbt_models.listed_tasks(blob.job) else None
            if asset is None:
                return _Models(project)
            if (project, asset) in self._graphs:
                found = self._graphs.pop((project, asset))
            else:
                found = await asyncio.to_thread(_Models, project, await self._context.load(asset))
        except BlobError as error:  # the agents that have it are away
            log.warning("the content of a job is missing", extra={"job": key, "error": str(error)})
            return _Models(project)
        self._graphs[project, asset] = found
        if len(self._graphs) > GRAPHS_MAX:
            del self._graphs[next(iter(self._graphs))]
        return found
