"""How data flows through the models of a dbt job. It ends at snapshots, whose rows no build can correct."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property

from agent.jobspec.tables.dbt_models import MICROBATCH, SEED, SNAPSHOT, TABLE, VIEW, Model
from agent.util.graphs import breadth_first


class Flow:
    """The graph for a ledger. Tables are known by their identity.

    Args:
        of: the models that build each table, one for each step or item that selects it.
        above: the tables directly above each of them.

    Attributes:
        incremental: the models that keep rows from one build to the next, by table.
        microbatch: those of them that are built in batches.
        materialized: the models that keep their query from one build to the next.
        keeping: the models of both kinds. Only a refresh gives them new code.
    """

    def __init__(self, of: Mapping[str, Sequence[Model]], above: Mapping[str, Iterable[str]]) -> None:
        """Link each table to its parents and children. A snapshot gets no parents, because no build corrects it."""
        self._models_by_table = of
        self.incremental = {table: models[0] for table, models in of.items() if models[0].is_incremental}
        self.microbatch = {table: model for table, model in self.incremental.items() if model.kind == MICROBATCH}
        self.materialized = {table: models[0] for table, models in of.items() if models[0].is_materialized}
        self.keeping = self.incremental | self.materialized
        self._parents = {table: tuple(above[table]) for table, models in of.items() if models[0].kind != SNAPSHOT}
        self._children: dict[str, list[str]] = {}
        for table, parents in self._parents.items():
            for parent in parents:
                self._children.setdefault(parent, []).append(table)

    def below(self, tables: Iterable[str]) -> set[str]:
        """Return some tables with all that their data reaches."""
        return reached(tables, self._children)

    def strictly_below(self, tables: Iterable[str]) -> set[str]:
        """Return the tables that have one of these above them."""
        return self.below(child for table in tables for child in self._children.get(table, ()))

    def above(self, tables: Iterable[str]) -> set[str]:
        """Return some tables with all whose data reaches them."""
        return reached(tables, self._parents)

    def plain_parents(self, tables: Iterable[str]) -> set[str]:
        """Return some tables with the views and plain tables above them, as far as the next model of another kind."""

        def parents(table: str) -> Iterable[str]:
            return (
                one for one in self._parents.get(table, ()) if self.builds(one) and self._kind(one) in (VIEW, TABLE)
            )

        return set(breadth_first(tables, parents))

    def builds(self, table: str) -> bool:
        """Return whether a model of the job builds a table."""
        return table in self._models_by_table

    def is_shared(self, table: str) -> bool:
        """Return whether several steps or items build a table, so that each has only some of its rows."""
        return len(self._models_by_table[table]) > 1

    def may_refresh(self, table: str) -> bool:
        """Return whether prime can build a table from nothing. With dbt 2, only the user can."""
        return self.permits_refresh(table) and not self._models_by_table[table][0].dbt2

    def permits_refresh(self, table: str) -> bool:
        """Return whether a table may be built from nothing.

        That excludes a dbt snapshot, and a model with `full_refresh: false`. Nor may it be if several steps or items
        build the table, because each would drop the rows of the others.
        """
        model = self._models_by_table[table][0]
        return model.kind != SNAPSHOT and model.full_refresh is not False and not self.is_shared(table)

    def _kind(self, table: str) -> str:
        """Return the kind of the model that builds a table, such as VIEW or SEED."""
        return self._models_by_table[table][0].kind

    @cached_property
    def ancestries(self) -> dict[str, str]:
        """The `ancestry` of each model that has one."""
        return {table: models[0].ancestry for table, models in self._models_by_table.items() if models[0].ancestry}

    @cached_property
    def carriers(self) -> set[str]:
        """The tables that must be built before new data reaches an incremental model. A view passes it on at once."""
        parents = (parent for table in self.incremental for parent in self._parents[table])
        # Sources and snapshots are not among the keys of `_parents`.
        return {table for table in self.above(parents) if table in self._parents and self._kind(table) != VIEW}

    @cached_property
    def entrances(self) -> set[str]:
        """Where data enters: the sources, and the models without a parent, which name their input in their SQL.

        A source is a table that models read and none builds. A seed has no parent either, but reads only its file.
        """
        sources = self._children.keys() - self._models_by_table.keys()
        without_parents = [table for table, parents in self._parents.items() if not parents]
        return sources | {table for table in without_parents if self._kind(table) != SEED}


def reached(starts: Iterable[str], links: Mapping[str, Iterable[str]]) -> set[str]:
    """Return some tables with all to which links lead from them."""
    return set(breadth_first(starts, lambda table: links.get(table, ())))
