"""How a statement compares columns with the ends of its window."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

import sqlglot
from sqlglot import exp

from agent.jobspec.files.asset_parsers import QUERY_CHARACTERS_MAX
from agent.jobspec.statements.model import Limit, Mark
from agent.jobspec.statements.parsing import FAILURES, VALUES, Marks, Node, own_nodes

SERIES: Final = (exp.GenerateSeries, exp.GenerateDateArray, exp.GenerateTimestampArray)
CONTAINMENTS: Final = (exp.Overlaps, exp.ArrayContainedBy)
_RANGES: Final = (exp.GT, exp.GTE, exp.LT, exp.LTE, exp.Between, *CONTAINMENTS)
_FILTERS: Final = (exp.Where, exp.Join, exp.Having, exp.Merge)
_ARITHMETIC: Final = (exp.Sub, exp.Add, exp.DateSub, exp.DateAdd, exp.Interval)
_WRAPPERS: Final = (exp.Cast, exp.Paren, exp.Date, exp.TsOrDsToDate, exp.DateStrToDate)
_BOUNDS: Final = frozenset({Mark.START, Mark.END})


class Comparison(NamedTuple):
    """Two expressions, of which `low` is less than `high`, or may also be equal unless `is_strict`."""

    low: Node
    high: Node
    is_strict: bool = False


def comparisons(node: Node) -> list[Comparison]:
    """Return the comparisons that a node itself makes."""
    if isinstance(node, exp.GT | exp.GTE):
        return [Comparison(node.expression, node.this, isinstance(node, exp.GT))]
    if isinstance(node, exp.LT | exp.LTE):
        return [Comparison(node.this, node.expression, isinstance(node, exp.LT))]
    if isinstance(node, exp.Between):
        return [Comparison(node.args["low"], node.this), Comparison(node.this, node.args["high"])]
    if isinstance(node, SERIES) and node.args.get("end"):
        each = exp.Null()
        is_strict = bool(node.args.get("is_end_exclusive"))
        return [Comparison(node.args["start"], each), Comparison(each, node.args["end"], is_strict)]
    return []


def limited_sides(node: Node, marks: Marks) -> Iterator[tuple[Node, Limit]]:
    """Yield each expression that a comparison limits by an end of the window."""
    for low, high, _is_strict in comparisons(node):
        if Mark.START in marks.within(low):
            yield high, Limit.SHIFTED_START if low.find(*_ARITHMETIC) else Limit.START
        if Mark.END in marks.within(high):
            yield low, Limit.END


def has_stray_bound(tree: Node, marks: Marks) -> bool:
    """Return whether a range ends relative to the window's start, or begins relative to its end."""
    return any(
        marks.within(high) & _BOUNDS == {Mark.START} or marks.within(low) & _BOUNDS == {Mark.END}
        for low, high, _is_strict in _all_comparisons(tree)
    )


def includes_end(tree: Node, marks: Marks, ends: Collection[str]) -> bool:
    """Return whether a range includes both ends. `ends` has the spellings of the window's end without any shift."""
    found = _all_comparisons(tree)
    if any(one.is_strict and Mark.START in marks.within(one.low) for one in found):
        return False
    return any(not one.is_strict and _bare_text(one.high) in ends for one in found)


def _all_comparisons(tree: Node) -> list[Comparison]:
    return [one for node in tree.walk() for one in comparisons(node)]


def _bare_text(node: Node) -> str:
    """Return the text of a literal that is at most cast, or "" for any other expression."""
    parts = [part for part in own_nodes(node) if not isinstance(part, (*_WRAPPERS, exp.DataType))]
    return str(parts[0].name) if len(parts) == 1 else ""


def misuse_in(tree: Node, marks: Marks) -> str:
    """Return how a statement treats a window bound as the date of its rows, or ""."""
    bounds = (node for node in tree.find_all(*VALUES) if marks.of_word(node.name) & _BOUNDS)
    return next(filter(None, map(_misuse, bounds)), "")


def rejected_misuse(query: str, other: str, dialect: str) -> str:
    """Return the misuse of a window bound for which a batched job is rejected, or "".

    Only a query that parses as a whole, in its configured dialect, is certain enough to be rejected. `other` is the
    query for another window, so the bounds are the values that differ.
    """
    if max(len(query), len(other)) > QUERY_CHARACTERS_MAX:
        return ""
    try:
        constants = {node.sql(comments=False) for node in _values(other, dialect)}
        bounds = [node for node in _values(query, dialect) if node.sql(comments=False) not in constants]
    except FAILURES:
        return ""
    return next(filter(None, map(_misuse, bounds)), "")


def _values(query: str, dialect: str) -> list[Node]:
    trees = sqlglot.parse(query.lstrip("\ufeff"), dialect)
    parsed = (tree for tree in trees if tree and not isinstance(tree, exp.Command))
    return [node for tree in parsed for node in tree.find_all(*VALUES, exp.Command)]


def _misuse(bound: Node) -> str:
    """Return "" if a bound only limits a range of rows or dates."""
    use = bound.find_ancestor(*_RANGES, *SERIES, exp.Predicate, exp.Select, exp.Values, exp.Table, exp.Copy)
    if isinstance(use, SERIES):
        return ""
    if isinstance(use, _RANGES):
        is_filter = isinstance(use.find_ancestor(*_FILTERS, exp.Select), _FILTERS)
        return "" if is_filter else "computes a column from a window bound"
    if isinstance(use, exp.Table | exp.Copy):
        return "names a table or file after a window bound"
    return (
        "tests equality with a window bound" if isinstance(use, exp.Predicate) else "selects or inserts a window bound"
    )
