"""Several passes within one dbt invocation, for parents that feed both refreshed and unrefreshed models.

A refreshed model needs its parent built with `flags.FULL_REFRESH`, but any other incremental model under that parent
would append the whole history again. So the parent is built both ways, and the ordinary build always comes last.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

_UNSUCCESSFUL: Final = ("error", "fail", "skipped", "partial success")


class Pass(NamedTuple):
    """Nodes that dbt builds together. shows_flag: whether the shared parents see the flag."""

    nodes: set[str]
    shows_flag: bool


def plan_passes(
    parents: Mapping[str, Iterable[str]], refreshed: set[str], unrefreshed: set[str], repeated: set[str]
) -> Iterator[Pass]:
    """Split a build into passes. There are two, unless a refreshed model depends on an unrefreshed one.

    Args:
        parents: the direct dependencies of each selected node.
        refreshed, unrefreshed: the nodes that need the shared parents with the flag, and without it.
        repeated: the nodes that every pass builds again if it needs them. All others run exactly once.
    """
    remaining = set(parents)
    pending = (refreshed | unrefreshed) & remaining
    upstream = {node: _with_ancestors(node, parents) for node in pending}
    shows_flag = True
    while pending & refreshed:
        blocked = pending & (unrefreshed if shows_flag else refreshed)
        ready = {node for node in pending if upstream[node].isdisjoint(blocked)}
        if ready:
            nodes = {above for node in ready for above in upstream[node]} & remaining
            yield Pass(nodes, shows_flag)
            remaining -= nodes - repeated
            pending -= ready
        shows_flag = not shows_flag
    yield Pass(remaining, shows_flag=False)


def _with_ancestors(node: str, parents: Mapping[str, Iterable[str]]) -> set[str]:
    found = {node}
    todo = [node]
    while todo:
        above = set(parents[todo.pop()]) - found
        found |= above
        todo += above
    return found


def run_passes(task: Any, passes: Sequence[Pass], repeated: set[str], run_queue: Callable[[Pass], None]) -> None:
    """Run a dbt task's queue once per pass. Each node ends with one result, and a failed node is not built again."""
    from dbt.graph.queue import GraphQueue

    graph = task.job_queue.graph
    for current in passes:
        nodes = current.nodes - {result.node.unique_id for result in task.node_results}
        if not nodes:
            continue
        task.job_queue = GraphQueue(graph.subgraph(nodes).copy(), task.manifest, nodes)
        if current is passes[-1]:
            run_queue(current)
            return
        try:
            run_queue(current)
        finally:  # after an interruption too, so that a retry builds the parents again
            _discard_successes(task, repeated)
        for node_id in repeated:
            _forget_compiled_sql(task.manifest.nodes[node_id])
        for node_id in nodes:  # `dbt build` would run a model's unit tests each time
            getattr(task, "model_to_unit_test_map", {}).pop(node_id, None)
        _reload_relations(task, set(graph))


def _discard_successes(task: Any, repeated: set[str]) -> None:
    results = task.node_results
    for position, result in reversed(list(enumerate(results))):
        if result.node.unique_id in repeated and result.status not in _UNSUCCESSFUL:
            del results[position]
            task.num_nodes += 1  # the total in dbt's progress lines


def _forget_compiled_sql(node: Any) -> None:
    """Make dbt render a node again, together with the ephemeral models that it inlines."""
    node.compiled = False
    node.extra_ctes = []
    node.extra_ctes_injected = False
    node._pre_injected_sql = None  # noqa: SLF001  dbt has no public name for it


def _reload_relations(task: Any, selected: set[str]) -> None:
    """Reload the adapter's cache, which does not know that dropping a parent also drops the views just built on it."""
    from dbt.adapters.factory import get_adapter

    adapter = get_adapter(task.config)
    with adapter.connection_named("master"):
        adapter.cache.clear()
        task.populate_adapter_cache(adapter, task.get_model_schemas(adapter, selected))
