"""Finds the tables and files that a statement changes, and which of their rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from sqlglot import exp

from agent.jobspec.statements.model import Action, Change, Limit, Limits, Mark, Rows
from agent.jobspec.statements.parsing import Marks, Node
from agent.jobspec.statements.queries import Names, QueryReader, renamed, table_name, unfiltered_in
from agent.jobspec.statements.scope import Scope

_WRITES: Final = (exp.Insert, exp.Delete, exp.Update, exp.Merge)
_RELATIONS: Final = ("TABLE", "VIEW", "SCHEMA")


def is_temporary(tree: Node) -> bool:
    """Return whether a statement creates a table or view that ends with its session."""
    into = tree.args.get("into")
    named = (node for node in tree.find_all(exp.Into, exp.Identifier) if node.args.get("temporary"))  # also T-SQL's #t
    if into is not None:
        return any(node is into or node.find_ancestor(exp.Into) for node in named)
    return isinstance(tree, exp.Create) and bool(tree.find(exp.TemporaryProperty))


class ChangeReader:
    """Reads the changes of one statement.

    Attributes:
        unfiltered: the stored tables that it reads without filtering their own rows.
    """

    def __init__(self, marks: Marks, queries: QueryReader) -> None:
        self._marks = marks
        self._queries = queries
        self.unfiltered: set[str] = set()

    def changes(self, tree: Node, names: Names) -> Iterator[Change]:
        """Yield the changes of a statement, including those in its CTEs."""
        if isinstance(tree, exp.Query):
            rows = self._read(tree, names)
            if into := tree.args.get("into"):
                yield self._change(Action.CREATE, into.this, rows)
        names = self._queries.with_ctes(tree, names)
        for cte in tree.find_all(exp.CTE):
            if isinstance(cte.this, _WRITES):
                yield from self._of_write(cte.this, names)
        yield from self._of_write(tree, names) if isinstance(tree, _WRITES) else self._of_definition(tree, names)

    def _read(self, query: Node, names: Names) -> Rows:
        rows = self._queries.rows(query, names)
        self.unfiltered |= rows.unfiltered
        return rows

    def _change(self, action: Action, target: Node, rows: Rows | None = None) -> Change:
        """Return a change to a table, which may be followed by its columns."""
        if isinstance(target, exp.Schema):
            rows = rows and renamed(rows, target.expressions)
            target = target.this
        if not isinstance(target, exp.Table):  # a file
            return Change(action, target.name, rows=rows, is_own=self._has_key([target]))
        parts = [*target.parts, *filter(None, [target.args.get("partition")])]
        return Change(action, table_name(target), rows=rows, is_own=self._has_key(parts))

    def _has_key(self, nodes: Iterable[Node]) -> bool:
        return any(Mark.KEY in self._marks.within(node) for node in nodes)

    def _of_definition(self, tree: Node, names: Names) -> Iterator[Change]:
        if isinstance(tree, exp.Create) and tree.kind in _RELATIONS:
            yield from self._of_create(tree, names)
        elif isinstance(tree, exp.Drop) and tree.kind in _RELATIONS:
            yield from (self._change(Action.REPLACE, table) for table in tree.find_all(exp.Table))
        elif isinstance(tree, exp.TruncateTable):
            yield from (self._change(Action.REPLACE, table) for table in tree.expressions)
        elif isinstance(tree, exp.Alter):
            yield from self._of_alter(tree, names)
        elif isinstance(tree, exp.Copy):
            yield self._of_copy(tree, names)

    def _of_create(self, tree: Node, names: Names) -> Iterator[Change]:
        action = Action.REPLACE if tree.args.get("replace") else Action.CREATE
        if tree.expression is None:
            yield self._change(action, tree.this)
        elif tree.kind != "VIEW" or tree.find(exp.MaterializedProperty):
            yield self._change(action, tree.this, self._read(tree.expression, names))
        elif (rows := self._queries.rows(tree.expression, names)).limits or is_temporary(tree):
            yield self._change(action, tree.this, rows)  # any other view is the same for all runs

    def _of_alter(self, tree: Node, names: Names) -> Iterator[Change]:
        for action in tree.args.get("actions") or ():
            if isinstance(action, exp.AlterRename):
                yield self._change(Action.REPLACE, action.this, self._queries.rows(tree.this, names))
            elif isinstance(action, exp.DropPartition) and not self._has_key([action]):
                yield self._change(Action.DELETE, tree.this)
            elif isinstance(action, exp.Delete):  # ClickHouse
                yield from self._of_write(exp.Delete(this=tree.this.copy(), where=action.args.get("where")), names)

    def _of_copy(self, tree: Node, names: Names) -> Change:
        files = tree.args.get("files") or [exp.Null()]
        if tree.args.get("kind"):  # FROM
            limits = frozenset({Limit.KEY} if self._has_key(files) else ())
            return self._change(Action.INSERT, tree.this, Rows(limits))
        rows = self._read(tree.this, names)
        options = (one for one in tree.args.get("params") or () if one.name.upper() == "PARTITION_BY")
        return self._change(Action.UPSERT if _names_slice(options, rows) else Action.REPLACE, files[0], rows)

    def _of_write(self, node: Node, names: Names) -> Iterator[Change]:
        if isinstance(node, exp.Insert):
            yield from self._of_insert(node, names)
        elif isinstance(node, exp.Merge):
            yield from self._of_merge(node, names)
        else:
            scope = self._queries.target_scope(node, names)
            self.unfiltered |= unfiltered_in(scope)
            action = Action.DELETE if isinstance(node, exp.Delete) else Action.UPDATE
            yield self._change(action, node.this)._replace(limits=_touched(scope))

    def _of_insert(self, insert: Node, names: Names) -> Iterator[Change]:
        query = insert.expression or insert.args.get("source")
        change = self._change(Action.INSERT, insert.this, self._read(query, names) if query else Rows(is_constant=True))
        assert change.rows is not None
        if condition := insert.args.get("where"):  # REPLACE WHERE
            target = insert.this.find(exp.Table).copy()
            yield from self._of_write(exp.Delete(this=target, where=exp.Where(this=condition.copy())), names)
        yield change._replace(action=_insert_action(insert, change.rows))

    def _of_merge(self, merge: Node, names: Names) -> Iterator[Change]:
        on = merge.args.get("on")
        shared = merge.args.get("using_cond") or ()  # DuckDB's USING (columns)
        scope = self._queries.target_scope(merge, names, [on] if on else [])
        self.unfiltered |= unfiltered_in(scope)
        target, *_others, source = scope.sources
        rows = scope.sources[source]
        is_matched = scope.limits_of(target) or _names_slice(shared, rows)
        whens = merge.args["whens"].expressions
        if not any(isinstance(when.args["then"], exp.Insert) for when in whens):  # so it writes only matched rows
            rows = replace(rows, limits=rows.limits | scope.limits)
        for when in whens:
            if when.args.get("source"):  # NOT MATCHED BY SOURCE, which ON does not limit
                condition = when.args.get("condition") or exp.true()
                delete = exp.Delete(this=merge.this.copy(), where=exp.Where(this=condition.copy()))
                yield from self._of_write(delete, names)
        yield self._change(Action.UPSERT if is_matched else Action.BLIND_UPSERT, merge.this, rows)


def _touched(scope: Scope) -> Limits:
    """Return the limits of the rows that a DELETE or UPDATE touches.

    Keys can share IDs, so only a filter on the target's own column selects one key's rows.
    """
    return scope.limits_of(next(iter(scope.sources))) | (scope.limits - {Limit.KEY})


def _insert_action(insert: Node, rows: Rows) -> Action:
    if insert.args.get("overwrite"):
        return Action.UPSERT if _names_slice(insert.this.find_all(exp.Partition), rows) else Action.REPLACE
    conflict = insert.args.get("conflict")
    if conflict is None:
        return Action.UPSERT if insert.args.get("alternative") or insert.args.get("ignore") else Action.INSERT
    keys = conflict.args.get("conflict_keys")
    if not keys or _names_slice(keys, rows):
        return Action.UPSERT
    # Without a column list, an unnamed column may be stored under any name that the query does not select.
    has_unnamed_slice = any(column.startswith("#") for column in rows.slice_columns)
    may_match = has_unnamed_slice and not _columns(keys) <= set(rows.columns)
    return Action.UPSERT if may_match else Action.BLIND_UPSERT


def _names_slice(nodes: Iterable[Node], rows: Rows) -> bool:
    return not _columns(nodes).isdisjoint(rows.slice_columns)


def _columns(nodes: Iterable[Node]) -> set[str]:
    return {name.name.lower() for node in nodes for name in node.find_all(exp.Identifier)}
