"""Whether an expression of a row's date still tells the ticks apart. `date_trunc('month', day)` merges days."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from sqlglot import exp

from agent.jobspec.statements.parsing import Node

# The shortest length of each unit, allowing for clock changes.
_UNITS: Final = {
    "HOUR": timedelta(hours=1),
    "DAY": timedelta(hours=23),
    "WEEK": timedelta(days=6),
    "MONTH": timedelta(days=27),
    "QUARTER": timedelta(days=88),
    "YEAR": timedelta(days=364),
}
_FORMATS: Final = {"%H": "HOUR", "%d": "DAY", "%j": "DAY", "%F": "DAY", "%W": "WEEK", "%m": "MONTH"}
_TRUNCATIONS: Final = (exp.DateTrunc, exp.TimestampTrunc, exp.DatetimeTrunc)
_PARTS: Final = (exp.Extract, exp.Year, exp.Quarter, exp.Month, exp.Week, exp.DayOfWeek, exp.DayOfWeekIso, exp.Hour)
_COMBINATIONS: Final = (exp.AggFunc, exp.Window, exp.Rollup, exp.Cube, exp.GroupingSets, exp.Predicate)


def merges_ticks(node: Node, tick: timedelta) -> bool:
    """Return whether a function can have the same result for the rows of different ticks, each `tick` long."""
    return isinstance(node, (*_PARTS, *_COMBINATIONS)) or _UNITS.get(_unit(node), tick) > tick


def _unit(node: Node) -> str:
    """Return the unit to which a function rounds a time, or ""."""
    if isinstance(node, _TRUNCATIONS):
        return str(node.text("unit")).upper()
    if isinstance(node, exp.TimeToStr):
        return next((unit for field, unit in _FORMATS.items() if field in node.text("format")), "YEAR")
    is_date = isinstance(node, exp.Cast) and node.is_type("date")
    return "DAY" if is_date or isinstance(node, exp.Date) else ""
