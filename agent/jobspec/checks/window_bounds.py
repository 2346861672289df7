"""Finds SQL that treats a window's start or end as the date of its rows, and so is wrong for a batch of days."""

from __future__ import annotations

from typing import Any, Final

import sqlglot
from sqlglot import exp
from sqlglot.errors import SqlglotError

from agent.jobspec.files.asset_parsers import QUERY_CHARACTERS_MAX
from agent.jobspec.tables.sql_tables import SqlError

sqlglot.logger.setLevel("ERROR")  # it would log each statement that it cannot parse

_RANGES: Final = (exp.GT, exp.GTE, exp.LT, exp.LTE, exp.Between, exp.Overlaps, exp.ArrayContainedBy)
_VALUES: Final = (exp.Literal, exp.Identifier, exp.RawString, exp.Heredoc, exp.National, exp.ByteString, exp.Command)
_FILTERS: Final = (exp.Where, exp.Join, exp.Having, exp.Merge)
_SERIES: Final = (exp.GenerateSeries, exp.GenerateDateArray, exp.GenerateTimestampArray)


def misused_bound(query: str, other: str, dialect: str) -> str:
    """Return how a query misuses a window bound, or "". Raises SqlError if the bounds cannot be checked.

    `other` is the same query rendered for another window, so the bounds are the values that differ.
    """
    constants = {node.sql(comments=False) for node in _values(other, dialect)}
    bounds = [node for node in _values(query, dialect) if node.sql(comments=False) not in constants]
    parsed = [node for node in bounds if not isinstance(node.root(), exp.Command)]
    misuse = next(filter(None, map(_misuse, parsed)), "")
    if not misuse and len(parsed) < len(bounds):
        raise SqlError("prime cannot parse a statement that uses the window")
    return misuse


def _values(query: str, dialect: str) -> list[Any]:
    if len(query) > QUERY_CHARACTERS_MAX:
        raise SqlError("the query is too long")
    try:
        statements = sqlglot.parse(query.lstrip("\ufeff"), dialect)
    except (SqlglotError, RecursionError) as error:
        raise SqlError(f"the query cannot be parsed as {dialect}") from error
    return [node for tree in statements if tree for node in tree.find_all(*_VALUES)]


def _misuse(bound: Any) -> str:
    """Return "" if a bound only limits a range of rows or dates."""
    use = bound.find_ancestor(*_RANGES, *_SERIES, exp.Predicate, exp.Select, exp.Values, exp.Table, exp.Copy)
    if isinstance(use, _SERIES):
        return ""
    if isinstance(use, _RANGES):
        is_filter = isinstance(use.find_ancestor(*_FILTERS, exp.Select), _FILTERS)
        return "" if is_filter else "computes a column from a window bound"
    if isinstance(use, exp.Table | exp.Copy):
        return "names a table or file after a window bound"
    return (
        "tests equality with a window bound" if isinstance(use, exp.Predicate) else "selects or inserts a window bound"
    )
