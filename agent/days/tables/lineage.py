"""From which tables a job makes each table that it writes.

The links of dbt models follow dbt's graph. Any other table depends on all that its job reads.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from agent.days.tables import views as v
from agent.days.tables.index import Entry
from agent.days.tables.look import Look
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.listing import Listing
from agent.lineage.partitions import family_key
from agent.util.pacing import in_slices

TABLES_MAX: Final = 500  # P12: in the whole lineage of a table
EDGES_MAX: Final = 5000


class Link(NamedTuple):
    """A table directly above or below another one, and the path of the job or family that makes one from the other."""

    job: str
    table: Entry


class Lineage:
    """The links between the tables that one caller may see."""

    def __init__(self, look: Look) -> None:
        self._look = look
        self._index = look.index
        self._plain_tables: dict[str, list[Entry]] = {}  # by job

    async def above(self, entry: Entry) -> list[Link]:
        """Return the tables from which the caller's jobs make a table."""
        writers = self._look.readable(entry.writers)
        listings = await self._look.listings(writers)
        links: list[Link] = []
        for path, listing in listings.items():
            is_dbt_model = entry.identity in listing.above
            inputs = self._tables(listing.above[entry.identity]) if is_dbt_model else self._index.read.get(path, ())
            links += (Link(path, table) for table in inputs)
        return await self._visible(links, entry)

    async def below(self, entry: Entry) -> list[Link]:
        """Return the tables that are made directly from a table.

        These are the dbt models that read it, also in its own job, and the other tables of the jobs that read it.
        """
        writers = self._look.readable(entry.writers)
        readers = dict.fromkeys(self._look.readers(entry))
        listings = await self._look.listings((*writers, *readers))
        links: list[Link] = []
        async for path, listing in in_slices(listings.items()):
            made = self._tables(listing.below.get(entry.identity, ()))
            if path in readers:
                made += self._plain_tables_of(path, listing)
            links += (Link(path, table) for table in made)
        return await self._visible(links, entry)

    def _plain_tables_of(self, path: str, listing: Listing) -> list[Entry]:
        """Return the tables of a job that are no dbt models."""
        if path not in self._plain_tables:
            written = self._index.written.get(path, ())
            self._plain_tables[path] = [entry for entry in written if entry.identity not in listing.of]
        return self._plain_tables[path]

    def _tables(self, identities: Iterable[str]) -> list[Entry]:
        """Return the tables of the index that have some identities, each once."""
        known = self._index.by_identity
        return [known[identity] for identity in dict.fromkeys(identities) if identity in known]

    async def _visible(self, links: Iterable[Link], start: Entry) -> list[Link]:
        """Return the links of the table `start` that lead to another table which the caller may know."""
        others = (link for link in links if link.table is not start)
        table = self._look.finder.table
        merged = {Link(path_of(family_key(table, job_of(job))), entry): None async for job, entry in in_slices(others)}
        return [link async for link in in_slices(merged) if self._look.sees(link.table)]

    async def whole(self, entry: Entry) -> v.LineageView:
        """Return the ancestors and the descendants of a table, the nearest first, up to the limits."""
        tables = {entry: None}
        edges: dict[v.LineageEdgeView, None] = {}
        is_cut = False
        queue = deque([(entry, True), (entry, False)])  # each table with whether the walk goes up from it
        seen = set(queue)
        while queue and len(edges) < EDGES_MAX:
            near, goes_up = queue.popleft()
            links = await self.above(near) if goes_up else await self.below(near)
            async for link in in_slices(links):
                table_fits = link.table in tables or len(tables) < TABLES_MAX
                if not table_fits or len(edges) >= EDGES_MAX:
                    is_cut = True
                    continue
                tables[link.table] = None
                source, made = (link.table, near) if goes_up else (near, link.table)
                edges[v.LineageEdgeView(source=source.name, to=made.name, job=link.job)] = None
                step = (link.table, goes_up)
                if step not in seen:
                    seen.add(step)
                    queue.append(step)
        states = await self._with_states(tables)
        return v.LineageView(tables=states, edges=list(edges), cut=is_cut or bool(queue))

    async def _with_states(self, entries: Collection[Entry]) -> list[v.LineageTableView]:
        """Return the name and the state of each of some tables."""
        look = self._look
        await look.prepare(entries)
        return [
            v.LineageTableView(name=entry.name, state=look.state(entry), blocked=look.is_blocked(entry))
            async for entry in in_slices(entries)
        ]
