"""The description and the columns of tables: what dbt projects declare, and what their writers have reported."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from agent.jobspec.tables.dbt_models import Description
from agent.service.tables.index import Entry
from agent.service.tables.look import Look
from agent.service.tables.row_counts import Written
from agent.service.tables.views import TableColumnView
from agent.util.pacing import in_slices
from agent.util.value_file import Column


class Facts(NamedTuple):
    """What is known of a table. actual: its columns in the database; none = they are unknown."""

    declared: Description
    actual: Sequence[Column]

    @property
    def columns(self) -> list[TableColumnView]:
        """The actual columns with their descriptions, or else the declared ones."""
        declared = [
            TableColumnView(name=name, type=kind, description=text) for name, kind, text in self.declared.columns
        ]
        texts = {one.name.lower(): one.description for one in declared}
        actual = (
            TableColumnView(name=c.name, type=c.type, description=texts.get(c.name.lower(), "")) for c in self.actual
        )
        return [*actual] or declared

    @property
    def names(self) -> list[str]:
        """The names of `columns`."""
        return [one.name for one in self.actual] or [one[0] for one in self.declared.columns]


class Columns:
    """The facts that one caller may see: only its own jobs contribute. written: what some of these have reported."""

    def __init__(self, look: Look, written: Mapping[str, Written]) -> None:
        self._look = look
        self._written = written
        self._declared: dict[str, dict[str, Description]] = {}  # by job and table

    async def of(self, entry: Entry) -> Facts:
        """Return the facts of a table. A source has the description of the dbt project that reads it."""
        if builder := await self._look.builder(entry):
            actual = await builder[1].columns(entry.identity)
        else:
            reported = (self._written[key].columns(entry) for key in entry.writers if key in self._written)
            actual = next(filter(None, reported), ())
        return Facts(await self._description(entry), actual)

    async def _description(self, entry: Entry) -> Description:
        look = self._look
        for key, listing in (await look.listings(look.own((*entry.writers, *entry.readers)))).items():
            if listing.of and key not in self._declared:
                found = (await look.shared.listings.descriptions(key)).items()
                self._declared[key] = {listing.table(name): one async for name, one in in_slices(found)}
            if own := self._declared.get(key, {}).get(entry.identity):
                return own
        return Description(entry.name)
