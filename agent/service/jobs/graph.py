"""The graph of applied jobs."""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec

from agent.runtable.indexes.dependencies import Edges, JobKey, in_order, reached
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.rows.catalog_rows import DependencyKind
from agent.service.context import Context
from agent.service.jobs import job_links
from agent.service.jobs.catalog import Catalog

NODES_MAX: Final = 5000  # P12


class NodeView(msgspec.Struct, frozen=True):
    """A job or an HTTP dependency.

    - `id`: `project/job`, or `http NAME of project/job`.
    - `applied`: false for a job that others depend on but that is not applied.
    - `namespace`, `state`: of an applied job. `state` is as in `JobStateView`, or that of a run if `at` is given.
    - `run`: the newest run, null if there is none.
    """

    id: str
    kind: str
    applied: bool
    namespace: str = ""
    state: str = ""
    run: str | None = None


class EdgeView(msgspec.Struct, frozen=True):
    """A dependency: `job` depends on `on`. Both are ids of nodes.

    - `inferred`: the spec of `job` does not name `on`, but its query reads what `on` writes.
    - `resource`: what one writes and the other reads, if known.
    - `awaited`: false if `on` has no schedule and is only inferred: no run waits for it.
    """

    job: str
    on: str
    inferred: bool = False
    resource: str = ""
    awaited: bool = True


class GraphAnswer(msgspec.Struct, frozen=True):
    """The graph of jobs. Each job comes after those that it depends on. `truncated` is true if some are left out."""

    nodes: list[NodeView]
    edges: list[EdgeView]
    truncated: bool = False


class Graphs:
    """The use case for the graph."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self._catalog = context, catalog

    def of(self, project: str, job: str | None, *, upstream: bool, downstream: bool) -> GraphAnswer:
        """Return the graph of a project's jobs and their dependencies, or of one job. Raises Refusal.

        upstream, downstream: the direction from that job. If neither is set, both are used.
        The nodes have no `namespace`, `state` and `run` yet: the job board has them.
        """
        table = self._context.replica.table
        graph = table.graph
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
        return self._graph(
            in_order(partial(job_links.upstreams, table), limited), graph, truncated=len(keys) > NODES_MAX
        )

    def _drawn_edges(self, graph: JobGraph) -> tuple[Edges, Edges]:
        """Return functions from a job to the jobs next to it, up and down, with the writers that no run waits for."""
        table = self._context.replica.table
        readers: dict[JobKey, list[JobKey]] = {}
        for project, jobs in table.rows.resources.items():
            for name in jobs:
                for writer in graph.unscheduled((project, name)):
                    readers.setdefault(writer, []).append((project, name))
        return (
            lambda key: [*job_links.upstreams(table, key), *graph.unscheduled(key)],
            lambda key: [*job_links.downstreams(table, key), *readers.get(key, ())],
        )

    def _graph(self, keys: list[JobKey], graph: JobGraph, *, truncated: bool) -> GraphAnswer:
        included = set(keys)
        nodes: dict[str, NodeView] = {}
        edges: list[EdgeView] = []
        for key in keys:
            row, name = self._catalog.applied(*key), "/".join(key)
            for dependency in row.dependencies if row is not None else ():
                if dependency.kind is not DependencyKind.JOB:
                    on = f"{dependency.kind} {dependency.name} of {name}"
                    nodes[on] = NodeView(on, dependency.kind, applied=True)
                    edges.append(EdgeView(name, on))
            inferred, unscheduled = set(graph.inferred(key)), graph.unscheduled(key)
            edges += (
                EdgeView(
                    name,
                    "/".join(upstream),
                    inferred=upstream in inferred or upstream in unscheduled,
                    resource=graph.resource(key, upstream),
                    awaited=upstream not in unscheduled,
                )
                for upstream in (*job_links.upstreams(self._context.replica.table, key), *unscheduled)
                if upstream in included
            )
            nodes[name] = NodeView(name, DependencyKind.JOB, applied=row is not None)
        return GraphAnswer(list(nodes.values()), edges, truncated)
