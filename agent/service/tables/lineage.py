"""From which tables a job makes each table that it writes.

The links of dbt models follow dbt's graph. Any other table depends on all that its job reads.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from agent.service.tables import views as v
from agent.service.tables.index import Entry
from agent.service.tables.look import Look
from agent.util.pacing import in_slices

TABLES_MAX: Final = 500  # P12: in the whole lineage of a table
EDGES_MAX: Final = 5000
Link = tuple[str, Entry]  # a job as `project/job`, and the table at its other side


class Lineage:
    """The links between the tables that one caller may see."""

    def __init__(self, look: Look) -> None:
        self._look = look
        self._index = look.index
        self._others: dict[str, list[Entry]] = {}  # the tables of each job that are no models

    async def above(self, entry: Entry) -> list[Link]:
        """Return the tables from which the caller's jobs make a table."""
        links: list[Link] = []
        for key, listing in (await self._look.listings(self._look.own(entry.writers))).items():
            names = listing.above.get(entry.identity)
            links += ((key, one) for one in (self._index.read.get(key, ()) if names is None else self._named(names)))
        return await self._visible(links, entry)

    async def below(self, entry: Entry) -> list[Link]:
        """Return the tables that are made directly from a table."""
        readers = dict.fromkeys(self._look.readers(entry))
        links = list[Link]()
        listings = await self._look.listings((*self._look.own(entry.writers), *readers))
        async for key, listing in in_slices(listings.items()):
            if key not in self._others:
                self._others[key] = [one for one in self._index.written.get(key, ()) if one.identity not in listing.of]
            models = self._named(listing.below.get(entry.identity, ()))
            links += ((key, one) for one in (*models, *(self._others[key] if key in readers else ())))
        return await self._visible(links, entry)

    def _named(self, identities: Iterable[str]) -> Iterable[Entry]:
        return filter(None, map(self._index.by_identity.get, dict.fromkeys(identities)))

    async def _visible(self, links: Iterable[Link], entry: Entry) -> list[Link]:
        return [(key, one) async for key, one in in_slices(links) if one is not entry and self._look.sees(one)]

    async def whole(self, entry: Entry) -> v.LineageView:
        """Return the ancestors and the descendants of a table, the nearest first."""
        tables = {entry: None}
        edges = dict[v.LineageEdgeView, None]()
        is_cut = False
        seen = {*(todo := deque([(entry, True), (entry, False)]))}
        while todo and len(edges) < EDGES_MAX:
            near, is_up = todo.popleft()
            neighbours = self.above(near) if is_up else self.below(near)
            async for key, far in in_slices(await neighbours):
                if len(edges) >= EDGES_MAX or (far not in tables and len(tables) >= TABLES_MAX):
                    is_cut = True
                    continue
                source, made = (far, near) if is_up else (near, far)
                tables[far] = edges[v.LineageEdgeView(source=source.name, to=made.name, job=key)] = None
                if (far, is_up) not in seen:
                    seen.add((far, is_up))
                    todo.append((far, is_up))
        await self._look.read(tables)
        states = [v.LineageTableView(name=one.name, state=self._look.state(one)) async for one in in_slices(tables)]
        return v.LineageView(tables=states, edges=[*edges], cut=is_cut or bool(todo))
