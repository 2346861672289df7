"""From which tables a job makes each table that it writes, and the dbt model of a table."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from agent.service.tables.index import Entry, TableIndex
from agent.service.tables.views import ModelView


class Lineage:
    """The links between tables. Without more knowledge of a job, each table that it writes depends on all it reads."""

    async def inputs(self, index: TableIndex, key: str, written: Entry) -> Collection[Entry]:
        """Return the tables from which a job (`project/job`) makes one that it writes."""
        return [entry for entry in index.read.get(key, ()) if entry is not written]

    async def outputs(self, index: TableIndex, key: str, source: Entry) -> Collection[Entry]:
        """Return the tables that a job makes directly from one that it reads or writes."""
        written = index.written.get(key, ()) if source in index.read.get(key, ()) else ()
        return [entry for entry in written if entry is not source]

    async def model(self, _writers: Iterable[str], _written: Entry) -> ModelView | None:
        """Return the dbt model of a table, None if it is none. The writers are those that the caller may read."""
        return None
