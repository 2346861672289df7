"""The graph of applied jobs."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from agent.runtable.indexes.dependencies import Edges, JobKey, in_order, reached
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.rows.catalog_rows import DependencyKind
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog

NODES_MAX: Final = 5000  # P12


@dataclass(frozen=True, slots=True)
class Node:
    """A job, or another dependency. id: `project/job`, `http NAME of project/job` or `command NAME of project/job`."""

    id: str
    kind: DependencyKind
    applied: bool


@dataclass(frozen=True, slots=True)
class Edge:
    """`job` depends on `on`.

    Args:
        inferred: whether `on` is an upstream only because it writes what `job` reads.
        resource: what one writes and the other reads, "" if unknown.
        awaited: whether runs of `job` can wait for `on`.
    """

    job: str
    on: str
    inferred: bool = False
    resource: str = ""
    awaited: bool = True


@dataclass(frozen=True, slots=True)
class Graph:
    """Nodes and edges. Each job comes after those that it depends on."""

    nodes: tuple[Node, ...]
    edges: tuple[Edge, ...]
    truncated: bool


class Graphs:
    """The use case for the graph."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self._catalog = context, catalog

    def of(self, project: str, job: str | None, *, upstream: bool, downstream: bool) -> Graph:
        """Return the graph of a project's jobs and their dependencies, or of one job. Raises Refusal.

        upstream, downstream: the direction from that job. If neither is set, both are used.
        """
        graph = self._context.replica.table.graph
        up, down = self._drawn_edges(graph)
        keys: dict[JobKey, None] = {}
        if job is None:
            for name in self._catalog.jobs(project):
                keys |= dict.fromkeys(reached(up, (project, name), NODES_MAX))
                if len(keys) > NODES_MAX:
                    break
        else:
            self._catalog.job(project, job)
            if upstream or not downstream:
                keys |= dict.fromkeys(reached(up, (project, job), NODES_MAX))
            if downstream or not upstream:
                keys |= dict.fromkeys(reached(down, (project, job), NODES_MAX))
        limited = dict.fromkeys(list(keys)[:NODES_MAX])
        return self._graph(in_order(graph.upstreams, limited), graph, truncated=len(keys) > NODES_MAX)

    def _drawn_edges(self, graph: JobGraph) -> tuple[Edges, Edges]:
        """Return functions from a job to the jobs next to it, up and down, with the writers that no run waits for."""
        readers: dict[JobKey, list[JobKey]] = {}
        for project, jobs in self._context.replica.table.rows.resources.items():
            for name in jobs:
                for writer in graph.unscheduled((project, name)):
                    readers.setdefault(writer, []).append((project, name))
        return (
            lambda key: [*graph.upstreams(key), *graph.unscheduled(key)],
            lambda key: [*graph.downstreams(key), *readers.get(key, ())],
        )

    def _graph(self, keys: list[JobKey], graph: JobGraph, *, truncated: bool) -> Graph:
        included = set(keys)
        nodes: dict[str, Node] = {}
        edges: list[Edge] = []
        for key in keys:
            row, name = self._catalog.applied(*key), "/".join(key)
            for dependency in row.dependencies if row is not None else ():
                if dependency.kind is not DependencyKind.JOB:
                    on = f"{dependency.kind} {dependency.name} of {name}"
                    nodes[on] = Node(on, dependency.kind, applied=True)
                    edges.append(Edge(name, on))
            inferred, unscheduled = set(graph.inferred(key)), graph.unscheduled(key)
            edges += (
                Edge(
                    name,
                    "/".join(upstream),
                    inferred=upstream in inferred or upstream in unscheduled,
                    resource=graph.resource(key, upstream),
                    awaited=upstream not in unscheduled,
                )
                for upstream in (*graph.upstreams(key), *unscheduled)
                if upstream in included
            )
            nodes[name] = Node(name, DependencyKind.JOB, applied=row is not None)
        return Graph(tuple(nodes.values()), tuple(edges), truncated)
