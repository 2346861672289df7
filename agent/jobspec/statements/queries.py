"""Follows the key or the window through a query's joins, subqueries and CTEs to the rows that it returns."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

from sqlglot import exp

from agent.jobspec.statements.blends import blends_of
from agent.jobspec.statements.bounds import SERIES
from agent.jobspec.statements.model import Blend, Filter, Limits, Mark, Rows
from agent.jobspec.statements.parsing import Marks, Node, own_nodes
from agent.jobspec.statements.scope import OF_KEY, Condition, Scope, united


class Names(NamedTuple):
    """What the names in a query can refer to: the CTEs and scratch tables, and the columns of an outer query."""

    tables: Mapping[str, Rows]
    outer: Scope | None = None


def table_name(table: Node) -> str:
    """Return a table's qualified name in lowercase."""
    return ".".join(part.name for part in table.parts).lower()


def renamed(rows: Rows, names: Sequence[Node]) -> Rows:
    """Return rows whose columns have new names, by position."""
    columns = tuple(name.name.lower() for name in names)
    if not columns or "*" in rows.columns:
        return rows
    pairs = zip(rows.columns, columns, strict=False)
    held = {new: rows.slice_columns[old] for old, new in pairs if old in rows.slice_columns}
    return replace(rows, columns=columns, slice_columns=held)


def unfiltered_in(scope: Scope) -> frozenset[str]:
    """Return the stored tables that a scope reads without filtering their own rows."""
    sources = [rows for alias, rows in scope.sources.items() if not scope.limits_of(alias)]
    return frozenset(table for rows in (*sources, *scope.subqueries.values()) for table in rows.unfiltered)


class QueryReader:
    """Reads the queries of one statement.

    Attributes:
        blends: how the queries read so far combine the rows of different days.
    """

    def __init__(self, marks: Marks, tick: timedelta) -> None:
        self._marks = marks
        self._tick = tick
        self.blends: list[Blend] = []

    def with_ctes(self, node: Node, names: Names) -> Names:
        """Add the CTEs of a query or statement to the names. One that changes rows stands for the rows it returns."""
        for cte in node.args["with_"].expressions if node.args.get("with_") else ():
            recursion = Names({cte.alias.lower(): Rows(is_constant=True), **names.tables}, names.outer)
            is_recursive = node.args["with_"].recursive
            rows = self.rows(cte.this, recursion if is_recursive else names)
            names = names._replace(tables={**names.tables, cte.alias.lower(): renamed(rows, _aliases(cte))})
        return names

    def rows(self, node: Node, names: Names) -> Rows:
        """Return the rows of a query, a table or a table function."""
        names = self.with_ctes(node, names)
        if isinstance(node, exp.Select):
            return self._select(node, names)
        if isinstance(node, exp.SetOperation):
            return self._combined(node, self.rows(node.this, names), self.rows(node.expression, names))
        if isinstance(node, exp.Subquery | exp.Lateral | exp.Paren):
            return self.rows(node.this, names)
        if isinstance(node, exp.Delete | exp.Update):
            scope = self.target_scope(node, names)
            return Rows(scope.limits, slice_columns=scope.slice_columns(""))
        if isinstance(node, exp.Values):
            return self._values(node, names)
        return self._table(node, names)

    def target_scope(self, node: Node, names: Names, more: Sequence[Node] = ()) -> Scope:
        """Return the scope of a DELETE, UPDATE or MERGE. Its first source is the target. `more` has conditions."""
        using = node.args.get("using") or []
        others = [*(using if isinstance(using, list) else [using]), *_from(node)]
        scope = Scope(self._marks, self._tick, None)
        conditions = self._join([node.this, *others], [], scope, names)
        target = next(iter(scope.sources))
        scope.sources[target] = replace(scope.sources[target], unfiltered=frozenset())
        self._filter(node, scope, [*conditions, *map(Condition, more), *_clauses(node)], names)
        return scope

    def _table(self, node: Node, names: Names) -> Rows:
        if isinstance(node, exp.Table) and isinstance(node.this, exp.Identifier | exp.Dot):
            name = table_name(node)
            if name in names.tables:
                return names.tables[name]
            is_own = any(Mark.KEY in self._marks.within(part) for part in node.parts)
            return Rows(OF_KEY) if is_own else Rows(unfiltered=frozenset({name}))
        function = node.this if isinstance(node, exp.Table) else node
        limits = Scope(self._marks, self._tick, None).held_by(function)
        series = function.find(*SERIES)
        if series is None:
            return Rows(limits, is_constant=isinstance(node, exp.Unnest) and not limits)
        column = node.alias.lower() or ("range" if series.args.get("is_end_exclusive") else "generate_series")
        return Rows(limits, (column,), {column: limits} if limits else {}, is_constant=not limits)

    def _values(self, node: Node, names: Names) -> Rows:
        first = node.expressions[0]
        scope = Scope(self._marks, self._tick, names.outer)
        self._filter(first, scope, [], names)
        columns, held = _selected(first.expressions, scope)
        return Rows(columns=columns, slice_columns=held, unfiltered=unfiltered_in(scope), is_constant=True)

    def _combined(self, node: Node, left: Rows, right: Rows) -> Rows:
        unfiltered = left.unfiltered | right.unfiltered
        if not isinstance(node, exp.Union):
            return replace(left, unfiltered=unfiltered)
        limits = [rows.limits for rows in (left, right) if rows.limits or not rows.is_constant]
        common = frozenset.intersection(*limits) if limits else left.limits
        if common and node.args.get("distinct") and not left.slice_columns:
            self.blends.append(Blend.DISTINCT)
        return replace(left, limits=common, unfiltered=unfiltered, is_constant=left.is_constant and right.is_constant)

    def _select(self, select: Node, names: Names) -> Rows:
        scope = Scope(self._marks, self._tick, names.outer)
        conditions = [*self._join(_from(select), select.args.get("joins") or [], scope, names), *_clauses(select)]
        self._filter(select, scope, conditions, names)
        columns, held = _selected(select.expressions, scope)
        for column, limits in held.items():  # GROUP BY and QUALIFY can use these names
            scope.note(Filter("", column, limits))
        correlations = tuple(one for one in scope.filters if one.source and one.source not in scope.sources)
        if not correlations:  # a correlated subquery runs for one day at a time
            self.blends += blends_of(select, scope, conditions)
        series = united(scope.held_by(one) for one in select.expressions if one.find(*SERIES))
        is_constant = not series and all(rows.is_constant for rows in scope.sources.values())
        return Rows(scope.limits | series, columns, held, unfiltered_in(scope), correlations, is_constant)

    def _join(self, first: Sequence[Node], joins: Sequence[Node], scope: Scope, names: Names) -> list[Condition]:
        """Add the sources to a scope, and return the conditions of their joins."""
        for source in first:
            self._add(source, scope, names)
        conditions = []
        for join in (*(join for source in first for join in source.args.get("joins") or ()), *joins):
            earlier = list(scope.sources)
            alias = self._add(join.this, scope, names)
            is_optional = join.side in ("LEFT", "FULL") or join.kind == "ANTI"
            scope.optional.update([alias] if is_optional else [], earlier if join.side in ("RIGHT", "FULL") else [])
            limited = [alias] if is_optional else earlier if join.side else [""]
            conditions += [Condition(node, only) for node in _on(join, earlier, alias) for only in limited]
        return conditions

    def _add(self, source: Node, scope: Scope, names: Names) -> str:
        alias = str(source.alias_or_name).lower() or f"#{len(scope.sources)}"
        inner = names._replace(outer=scope) if isinstance(source, exp.Lateral) else names
        scope.add(alias, renamed(self.rows(source, inner), _aliases(source)))
        return alias

    def _filter(self, node: Node, scope: Scope, conditions: Sequence[Condition], names: Names) -> None:
        """Apply the conditions, before and after reading the subqueries, because each can depend on the other."""
        scope.apply(conditions)
        for part in (*node.expressions, *(condition.node for condition in conditions)):
            for query in own_nodes(part):
                if isinstance(query, exp.Select | exp.SetOperation):
                    scope.subqueries[id(query)] = self.rows(query, names._replace(outer=scope))
        scope.apply(conditions)


def _from(node: Node) -> list[Node]:
    return [node.args["from_"].this] if node.args.get("from_") else []


def _clauses(node: Node) -> list[Condition]:
    return [Condition(node.args[key].this) for key in ("where", "having", "qualify") if node.args.get(key)]


def _aliases(node: Node) -> list[Node]:
    return list(node.args["alias"].columns) if node.args.get("alias") else []


def _on(join: Node, earlier: Sequence[str], alias: str) -> Iterator[Node]:
    """Yield a join's conditions, with USING written as equalities."""
    if join.args.get("on"):
        yield join.args["on"]
    for column in join.args.get("using") or ():
        for other in earlier:
            yield exp.column(column.name, other).eq(exp.column(column.name, alias))


def _selected(expressions: Sequence[Node], scope: Scope) -> tuple[tuple[str, ...], dict[str, Limits]]:
    """Return the names of the selected columns, and those that hold the key or the date."""
    columns = []
    held: dict[str, Limits] = {}
    for position, one in enumerate(expressions):
        if isinstance(one, exp.Star | exp.Column) and one.is_star:
            columns.append("*")
            held |= scope.slice_columns(one.text("table").lower())
            continue
        name = one.alias_or_name.lower() if isinstance(one, exp.Alias | exp.Column | exp.Cast) else ""
        columns.append(name or f"#{position}")
        if limits := scope.held_by(one):
            held[columns[-1]] = limits
    return tuple(columns), held
