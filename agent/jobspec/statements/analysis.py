"""Analyses the statements that one task runs, in order."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Final

from sqlglot import exp

from agent.jobspec.statements import bounds
from agent.jobspec.statements.changes import ChangeReader, is_temporary
from agent.jobspec.statements.model import Action, Change, Mark, Query, Rows, Statement, Task
from agent.jobspec.statements.parsing import Marks, Node, Parsed, parse
from agent.jobspec.statements.queries import Names, QueryReader, table_name
from agent.jobspec.statements.scope import OF_KEY

_EMPTY: Final = Rows(is_constant=True)
_SCHEMA_SETTINGS: Final = ("search_path", "schema")


def analyse(queries: Sequence[Query], task: Task) -> list[list[Statement]]:
    """Return the statements of each query. The queries share a session, and so its temporary tables."""
    parsed = [list(parse(query)) for query in queries]
    session = _Session(task, _scratch_tables([one.tree for some in parsed for one in some if one.tree], task))
    found = []
    for query, some in zip(queries, parsed, strict=True):
        marks = Marks(query, task.key)
        found.append([session.statement(one, marks) for one in some])
    return found


def _scratch_tables(trees: Sequence[Node], task: Task) -> set[str]:
    """Return the tables that only pass rows on to later statements.

    These are temporary tables, and staging tables: emptied, read by a later change, and dropped or not declared.
    """
    result = task.table.lower().rpartition(".")[2]
    scratch = set()
    emptied: set[str] = set()
    passed_on: set[str] = set()
    for tree in trees:
        first, *others = [table_name(table) for table in _tables(tree)] or [""]
        if is_temporary(tree):
            scratch.add(first)
        elif isinstance(tree, exp.Drop):
            scratch |= passed_on & {first, *others}
        elif not isinstance(tree, exp.Query):
            passed_on |= emptied & set(others) - {first}
        if _empties(tree):
            emptied.add(first)
    return scratch | {name for name in passed_on if result and name.rpartition(".")[2] != result}


def _tables(tree: Node) -> Iterator[Node]:
    """Yield the tables that a statement names, starting with its target."""
    target = tree.args.get("into") or tree.this
    for node in (target, tree):
        if isinstance(node, exp.Expression):
            yield from node.find_all(exp.Table)


def _empties(tree: Node) -> bool:
    if isinstance(tree, exp.Create):
        return not tree.args.get("exists")
    return isinstance(tree, exp.TruncateTable) or (isinstance(tree, exp.Delete) and not tree.args.get("where"))


class _Session:
    """Carries scratch tables, variables and the current schema from one statement to the next."""

    def __init__(self, task: Task, scratch: Collection[str]) -> None:
        self._task = task
        self._scratch = scratch
        self._tables: dict[str, Rows] = {}
        self._is_in_own_schema = False

    def statement(self, parsed: Parsed, marks: Marks) -> Statement:
        found = frozenset(mark for word in parsed.words for mark in marks.of_word(word))
        statement = Statement(parsed.line, parsed.words[0].upper(), parsed.ignored, found)
        if _selects_schema(statement.verb, parsed.words):
            self._is_in_own_schema = Mark.KEY in found
            return statement
        if parsed.tree is None:
            return replace(statement, is_parsed=False)
        try:
            return self._analysed(statement, parsed.tree, marks)
        except Exception:  # sqlglot has more shapes of trees than any test, and a warning must never fail an apply
            return replace(statement, is_parsed=False)

    def _analysed(self, statement: Statement, tree: Node, marks: Marks) -> Statement:
        queries = QueryReader(marks, self._task.tick)
        reader = ChangeReader(marks, queries)
        changes = list(reader.changes(tree, Names(self._own_tables(tree) | self._tables)))
        lasting = [self._in_schema(change) for change in changes if change.target not in self._scratch]
        for change in changes:
            if change.target in self._scratch:
                self._fill(change)
        statement = replace(
            statement,
            changes=tuple(lasting),
            unfiltered=frozenset(reader.unfiltered if lasting or not changes else ()),
            blend=queries.blends[0] if changes and queries.blends else None,
            misuse=bounds.misuse_in(tree, marks),
            has_stray_bound=bounds.has_stray_bound(tree, marks),
            includes_end=bool(changes) and bounds.includes_end(tree, marks, self._task.ends),
            has_bare_key=_has_bare_key(tree, self._task.key),
        )
        _assign_variables(tree, marks)
        return statement

    def _own_tables(self, tree: Node) -> dict[str, Rows]:
        """Return the tables that belong to the key because the current schema does."""
        names = map(table_name, tree.find_all(exp.Table)) if self._is_in_own_schema else ()
        return {name: Rows(OF_KEY) for name in names if "." not in name}

    def _in_schema(self, change: Change) -> Change:
        return change._replace(is_own=True) if self._is_in_own_schema and "." not in change.target else change

    def _fill(self, change: Change) -> None:
        """Record what a scratch table holds after a change."""
        before = self._tables.get(change.target, _EMPTY)
        rows = change.rows
        if change.action in (Action.REPLACE, Action.CREATE):
            self._tables[change.target] = rows or _EMPTY
        elif rows is not None:
            limits = rows.limits if before.is_constant else rows.limits & before.limits
            self._tables[change.target] = replace(rows, limits=limits, unfiltered=rows.unfiltered | before.unfiltered)


def _selects_schema(verb: str, words: Sequence[str]) -> bool:
    return verb == "USE" or (verb == "SET" and any(word.lower() in _SCHEMA_SETTINGS for word in words[1:3]))


def _assign_variables(tree: Node, marks: Marks) -> None:
    if isinstance(tree, exp.Set | exp.Declare):
        for item in tree.expressions:
            for name in list(item.find_all(exp.Identifier, exp.Var, bfs=False))[:1]:
                marks.assign(name.name, marks.within(item) & {Mark.KEY})


def _has_bare_key(tree: Node, key: str) -> bool:
    names = (column.this for column in tree.find_all(exp.Column) if not column.table)
    return any(name.name.lower() == key and not name.args.get("quoted") for name in names)
