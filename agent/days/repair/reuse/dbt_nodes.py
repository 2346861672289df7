"""Which models and tests of a dbt project must run again after a failure (docs/reference/dbt.md)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence

from agent.jobspec.tables.dbt_models import Graph, Model, Node
from agent.lineage.model_flow import reached
from prime._dbt_contract import DONE, ERROR, FAILED

StateOf = Callable[[Model | Node], str]  # returns the letter for a node's result in the failed run


def nodes_to_run(old: Graph, new: Graph, state: StateOf, touched: Collection[str]) -> set[str]:
    """Return the ids of the nodes that a repair runs.

    It runs the nodes without a valid result, the models above a failed test, and all models and tests below these.

    Args:
        old, new: the project in the failed run, and now.
        state: gives the result of a node in the failed run.
        touched: the nodes that runs with `--select` have run since.
    """
    parents: dict[str, list[str]] = {}
    children = defaultdict[str, list[str]](list)
    for model in new.models:
        table = model.table.lower()
        parents[table] = _input_tables(model)
        for parent in parents[table]:
            children[parent].append(table)

    due = _without_valid_result(old, new, state, touched)
    first_tables = reached(_tables_of_failed_tests(old, state), parents)
    first_tables.update(model.table.lower() for model in new.models if model.id in due)
    tables = reached(first_tables, children)
    models = {model.id for model in new.models if model.table.lower() in tables}
    tests = {test.id for test in new.tests if not tables.isdisjoint(_input_tables(test))}
    return due | models | tests


def _without_valid_result(old: Graph, new: Graph, state: StateOf, touched: Collection[str]) -> set[str]:
    """Return the ids of the nodes that are new or edited, did not succeed in the failed run, or have run since."""
    old_checksums = {node.id: node.checksum for node in _nodes(old)}
    due = set()
    for node in _nodes(new):
        is_unchanged = old_checksums.get(node.id) == node.checksum
        has_result = is_unchanged and state(node) in DONE
        if not has_result or node.id in touched:
            due.add(node.id)
    return due


def _tables_of_failed_tests(graph: Graph, state: StateOf) -> set[str]:
    """Return the tables on which a data test has failed. Unit tests do not count, because they read no data."""
    tables: set[str] = set()
    for test in graph.tests:
        if test.id.startswith("test.") and state(test) in (FAILED, ERROR):
            tables.update(_input_tables(test))
    return tables


def _nodes(graph: Graph) -> Sequence[Model | Node]:
    """Return the models and the tests of a project."""
    return (*graph.models, *graph.tests)


def _input_tables(node: Model | Node) -> list[str]:
    """Return the tables that a node reads or runs after, in lower case."""
    return [table.lower() for table in (*node.reads, *node.after)]
