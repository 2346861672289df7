"""The sources of one SELECT, DELETE, UPDATE or MERGE, and what its conditions imply for their columns."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Final, NamedTuple

from sqlglot import exp

from agent.jobspec.statements.bounds import CONTAINMENTS, SERIES, limited_sides
from agent.jobspec.statements.model import Filter, Limit, Limits, Mark, Rows
from agent.jobspec.statements.parsing import VALUES, Marks, Node, own_nodes
from agent.jobspec.statements.periods import merges_ticks

NO_LIMITS: Final[Limits] = frozenset()
OF_KEY: Final = frozenset({Limit.KEY})
_PATTERNS: Final = (exp.Like, exp.ILike)
_EQUALITIES: Final = (exp.EQ, exp.NullSafeEQ, *_PATTERNS)


class Condition(NamedTuple):
    """A WHERE, ON or similar clause. The ON of a LEFT JOIN limits only the source that `only` names."""

    node: Node
    only: str = ""


def united(limits: Iterable[Limits]) -> Limits:
    """Return the union of some limits."""
    return NO_LIMITS.union(*limits)


class Scope:
    """The sources that a query's columns can refer to.

    Attributes:
        sources: their rows, by alias.
        optional: the aliases whose rows an outer join does not require.
        subqueries: the rows of the subqueries in its expressions, by the `id` of their nodes.
        filters: those of its conditions, once they are applied.
    """

    def __init__(self, marks: Marks, tick: timedelta, outer: Scope | None) -> None:
        self._marks = marks
        self._tick = tick
        self._outer = outer
        self._slice_columns: dict[str, dict[str, Limits]] = {}  # by column and alias
        self._limits = NO_LIMITS
        self.sources: dict[str, Rows] = {}
        self.optional: set[str] = set()
        self.subqueries: dict[int, Rows] = {}
        self.filters: set[Filter] = set()

    def add(self, alias: str, rows: Rows) -> None:
        """Add a source."""
        self.sources[alias] = rows
        for column, limits in rows.slice_columns.items():
            self.note(Filter(alias, column, limits))

    def note(self, found: Filter) -> None:
        """Record that a column holds the key or the row's date."""
        by_alias = self._slice_columns.setdefault(found.column, {})
        by_alias[found.source] = by_alias.get(found.source, NO_LIMITS) | found.limits

    def apply(self, conditions: Sequence[Condition]) -> None:
        """Find the filters of some conditions. An equality passes a filter on, so this repeats until none is new."""
        known = -1
        while known < len(self.filters):
            known = len(self.filters)
            for node, only in conditions:
                for found in self._filters(node):
                    self._accept(found, only)

    def _accept(self, found: Filter, only: str) -> None:
        if only:
            if found.source not in (only, ""):
                return
            found = found._replace(source=only)
        else:
            self._limits |= found.limits
        self.filters.add(found)
        if found.column:
            self.note(found)

    @property
    def limits(self) -> Limits:
        """How the joined and filtered rows are confined to the slice."""
        required = [rows.limits for alias, rows in self.sources.items() if alias not in self.optional]
        of_sources = [rows.limits for rows in self.sources.values()] or [NO_LIMITS]
        return self._limits | (united(required) if required else frozenset.intersection(*of_sources))

    def limits_of(self, alias: str) -> Limits:
        """Return the limits that the conditions put on a source's own key or date column."""
        return united(one.limits for one in self.filters if one.column and one.source in (alias, ""))

    def slice_columns(self, alias: str) -> dict[str, Limits]:
        """Return the columns of a source that hold the key or the date. "" stands for all sources."""
        found = {column: self._of_column(alias, column) for column in self._slice_columns}
        return {column: limits for column, limits in found.items() if limits}

    def held_by(self, node: Node) -> Limits:
        """Return the limits of the key or date that an expression holds, if it holds one."""
        if isinstance(node, (*VALUES, exp.Var)):
            return OF_KEY if Mark.KEY in self._marks.of_word(node.name) else NO_LIMITS
        if isinstance(node, exp.Column):
            return self._of_column(node.table.lower(), node.name.lower()) or self.held_by(node.this)
        if isinstance(node, SERIES):
            return frozenset(limit for _side, limit in limited_sides(node, self._marks))
        if isinstance(node, exp.Select | exp.SetOperation):
            return united(self.subqueries.get(id(node), Rows()).slice_columns.values())
        if merges_ticks(node, self._tick):
            return NO_LIMITS
        return united(map(self.held_by, node.iter_expressions()))

    def _of_column(self, alias: str, column: str) -> Limits:
        by_alias = self._slice_columns.get(column, {})
        own = united(limits for source, limits in by_alias.items() if not alias or source in (alias, ""))
        if alias and alias not in self.sources and self._outer is not None:
            return by_alias.get(alias, NO_LIMITS) | self._outer._of_column(alias, column)  # noqa: SLF001
        return own

    def _filters(self, node: Node) -> list[Filter]:
        node = node.unnest()
        if isinstance(node, exp.And):
            return [found for part in node.flatten() for found in self._filters(part)]
        if isinstance(node, exp.Or):
            branches = [self._filters(part) for part in node.flatten()]
            common = frozenset.intersection(*(united(one.limits for one in branch) for branch in branches))
            return [one._replace(limits=one.limits & common) for one in branches[0] if one.limits & common]
        return [found for found in self._of_predicate(node) if found.limits]

    def _of_predicate(self, node: Node) -> Iterator[Filter]:
        if isinstance(node, _PATTERNS) and self._marks.extends_key(node.expression):
            return
        if isinstance(node, _EQUALITIES) and not node.args.get("negate"):
            yield from _on_columns(node.this, self.held_by(node.expression))
            yield from _on_columns(node.expression, self.held_by(node.this))
        elif isinstance(node, exp.In) and node.args.get("query"):
            yield from self._of_in(node.this, self.subqueries.get(id(node.args["query"].unnest()), Rows()))
        elif isinstance(node, exp.In):
            each = [self.held_by(value) for value in node.expressions] or [NO_LIMITS]
            yield from _on_columns(node.this, frozenset.intersection(*each))
        elif isinstance(node, exp.Exists):
            rows = self.subqueries.get(id(node.this.unnest()), Rows())
            yield from (*rows.correlations, Filter("", "", rows.limits))
        elif isinstance(node, CONTAINMENTS) and {Mark.START, Mark.END} <= self._marks.within(node):
            yield from _on_columns(node, frozenset({Limit.START, Limit.END}))
        else:
            for side, limit in limited_sides(node, self._marks):
                yield from _on_columns(side, frozenset({limit}))

    def _of_in(self, left: Node, rows: Rows) -> Iterator[Filter]:
        yield Filter("", "", rows.limits)
        values = left.expressions if isinstance(left, exp.Tuple) else [left]
        for value, column in zip(values, rows.columns, strict=False):
            yield from _on_columns(value, rows.slice_columns.get(column, NO_LIMITS))


def _on_columns(node: Node, limits: Limits) -> Iterator[Filter]:
    for column in own_nodes(node):
        if isinstance(column, exp.Column):
            yield Filter(column.table.lower(), column.name.lower(), limits)
