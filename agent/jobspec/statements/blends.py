"""Finds the operations that give another result for a batch of days than for each of its days."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from sqlglot import exp

from agent.jobspec.statements.model import Blend, Limit, Limits, has_start
from agent.jobspec.statements.parsing import Node, own_nodes
from agent.jobspec.statements.scope import Condition, Scope, united


def blends_of(select: Node, scope: Scope, conditions: Sequence[Condition]) -> Iterator[Blend]:
    """Yield how a SELECT combines the rows of different days."""
    limits = united(rows.limits for rows in scope.sources.values()) | united(one.limits for one in scope.filters)
    if not limits:
        return
    nodes = [node for part in select.iter_expressions() for node in own_nodes(part)]
    if _aggregates(select, nodes) and not any(map(scope.held_by, _grouped_by(select))):
        yield Blend.AGGREGATE
    is_test = isinstance(select.find_ancestor(exp.In, exp.Exists, exp.Select), exp.In | exp.Exists)
    if select.args.get("distinct") and not is_test and not _is_distinct_by_date(select, scope):
        yield Blend.DISTINCT
    named = {window.name: window for window in select.args.get("windows") or ()}
    calls = (node for node in nodes if isinstance(node, exp.Window) and node.arg_key != "windows")
    if not all(_keeps_days_apart(named.get(call.alias, call), scope, limits) for call in calls):
        yield Blend.WINDOW_FUNCTION
    if select.args.get("limit") and not isinstance(select.parent, exp.Exists):
        yield Blend.LIMIT
    if _joins_across_days(scope, conditions) or _tests_across_days(scope, nodes):
        yield Blend.JOIN


def _aggregates(select: Node, nodes: Sequence[Node]) -> bool:
    calls = (node for node in nodes if isinstance(node, exp.AggFunc))
    is_plain = (not isinstance(call.find_ancestor(exp.Window, exp.Select), exp.Window) for call in calls)
    return bool(select.args.get("group")) or any(is_plain)


def _grouped_by(select: Node) -> list[Node]:
    group = select.args.get("group")
    if group is None:
        return []
    return select.expressions if group.args.get("all") else _resolved(select, group.expressions)


def _resolved(select: Node, expressions: Sequence[Node]) -> list[Node]:
    """Replace each position, as in `GROUP BY 1`, with the selected expression."""
    by_position = {str(position): one for position, one in enumerate(select.expressions, 1)}
    return [by_position.get(one.name, one) if one.is_int else one for one in expressions]


def _is_distinct_by_date(select: Node, scope: Scope) -> bool:
    on = select.args["distinct"].args.get("on")
    if on is None and select.is_star:
        return bool(scope.slice_columns(""))
    return any(map(scope.held_by, select.expressions if on is None else _resolved(select, on.expressions)))


def _keeps_days_apart(window: Node, scope: Scope, limits: Limits) -> bool:
    """Return whether a window function stays within a day, or looks back at rows from before the window."""
    if any(map(scope.held_by, window.args.get("partition_by") or ())):
        return True
    order = window.args.get("order")
    if order is None or order.expressions[0].args.get("desc") or not scope.held_by(order.expressions[0]):
        return False
    if Limit.SHIFTED_START in limits:
        frame = window.args.get("spec")
        return isinstance(window.this, exp.Lag) or (frame is not None and frame.args.get("start") != "UNBOUNDED")
    return Limit.START not in limits


def _joins_across_days(scope: Scope, conditions: Sequence[Condition]) -> bool:
    filtered = {one.source for one in scope.filters if one.source in scope.sources and has_start(one.limits)}
    windowed = filtered | {alias for alias, rows in scope.sources.items() if has_start(rows.limits)}
    predicates = (node for one in conditions for node in own_nodes(one.node) if isinstance(node, exp.Predicate))
    return len(windowed) > 1 and not any(_compares_dates(predicate, scope) for predicate in predicates)


def _compares_dates(predicate: Node, scope: Scope) -> bool:
    dates = (node for node in own_nodes(predicate) if isinstance(node, exp.Column) and scope.held_by(node))
    return len({(date.table, date.name) for date in dates}) > 1


def _tests_across_days(scope: Scope, nodes: Sequence[Node]) -> bool:
    """Return whether IN or EXISTS looks up the window's rows among other rows of the whole window."""
    own = [*(rows.limits for rows in scope.sources.values()), *(one.limits for one in scope.filters if one.column)]
    for node in nodes:
        rows = scope.subqueries.get(id(node))
        if rows is None or rows.correlations or not has_start(rows.limits):
            continue
        if has_start(united(own)) and (isinstance(node.parent, exp.Exists) or not rows.slice_columns):
            return True
    return False
