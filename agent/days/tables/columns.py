"""The description and the columns of tables: what dbt projects declare, and what their writers have reported."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from agent.days.tables.index import Entry
from agent.days.tables.look import Look
from agent.days.tables.row_counts import Written
from agent.days.tables.views import TableColumnView
from agent.jobspec.tables.dbt_models import Description
from agent.lineage.listing import Listing
from agent.util.pacing import in_slices
from agent.util.value_file import Column


class Facts(NamedTuple):
    """What is known of the content of a table.

    Attributes:
        declared: its description and columns in the YAML files of a dbt project. It is empty for other tables.
        actual: its columns in the database, as a run has reported them. It is empty if they are unknown.
    """

    declared: Description
    actual: Sequence[Column]

    @property
    def columns(self) -> list[TableColumnView]:
        """The actual columns with their declared descriptions, or else the declared columns."""
        views = []
        if not self.actual:
            for name, kind, text in self.declared.columns:
                views.append(TableColumnView(name=name, type=kind, description=text))
            return views
        texts = {name.lower(): text for name, _kind, text in self.declared.columns}
        for column in self.actual:
            text = texts.get(column.name.lower(), "")
            views.append(TableColumnView(name=column.name, type=column.type, description=text))
        return views

    @property
    def names(self) -> list[str]:
        """The names of `columns`."""
        if self.actual:
            return [column.name for column in self.actual]
        return [name for name, _kind, _text in self.declared.columns]


class Columns:
    """The facts about tables for one request. Only the jobs that the caller may read contribute."""

    def __init__(self, look: Look) -> None:
        self._look = look
        self._written: dict[str, Written] = {}
        self._declared: dict[str, dict[str, Description]] = {}  # by the path of a job, and the identity of a table

    def add_reports(self, written: Mapping[str, Written]) -> None:
        """Add what a successful run of each of some jobs has reported. Other than dbt's, their columns come from it."""
        self._written.update(written)

    async def of(self, entry: Entry) -> Facts:
        """Return the description and the columns of a table."""
        builder = await self._look.builder(entry)
        if builder is None:
            actual = self._reported_columns(entry)
        else:
            actual = await builder.history.columns(entry.identity)
        return Facts(await self._description(entry), actual)

    def _reported_columns(self, entry: Entry) -> tuple[Column, ...]:
        """Return the columns of a table by its first writer that has reported some."""
        for path in entry.writers:
            columns = self._written[path].columns(entry) if path in self._written else ()
            if columns:
                return columns
        return ()

    async def _description(self, entry: Entry) -> Description:
        """Return what a dbt project declares about a table: the one that builds it, or one that has it as a source."""
        jobs = self._look.readable((*entry.writers, *entry.readers))
        listings = await self._look.listings(jobs)
        for path, listing in listings.items():
            if not listing.of:  # the job has no dbt models
                continue
            declared = await self._declared_by(path, listing)
            if entry.identity in declared:
                return declared[entry.identity]
        return Description(entry.name)

    async def _declared_by(self, path: str, listing: Listing) -> Mapping[str, Description]:
        """Return the descriptions in the project of a dbt job, by the identity of their tables."""
        if path not in self._declared:
            by_name = await self._look.shared.listings.descriptions(path)
            by_identity = {}
            async for name, description in in_slices(by_name.items()):
                by_identity[listing.table(name)] = description
            self._declared[path] = by_identity
        return self._declared[path]
