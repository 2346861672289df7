"""The graph of applied jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable
from functools import partial
from itertools import islice
from typing import Final
from weakref import ref

import msgspec

from agent.lineage import job_links
from agent.lineage.job_keys import job_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import Edges, JobKey, awaited_jobs
from agent.runtable.rows.catalog_rows import DependencyKind
from agent.runtable.table import Table
from agent.runtable.ticks.triggered import trigger_of, watched_by
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context
from agent.service.job_groups import KeyCounts, membership
from agent.util.pacing import Steps, paced

NODES_MAX: Final = 20_000  # P12
GRAPHS_MAX: Final = 50  # graphs in memory


class NodeView(msgspec.Struct, frozen=True, gc=False):
    """A job or an HTTP dependency.

    - `id`: `project/job`, or `http NAME of project/job`.
    - `applied`: false for a job that others depend on but that is not applied.
    - `namespace`, `state`: of an applied job. `state` is as in `JobStateView`, or that of a run if `at` is given.
    - `run`: the newest run that is no part of a replay or backfill, null if there is none.
    - `latest_run`: the run with the latest tick, of any origin.
    - `owner`: only of a job that the caller may not read. Such a job has no `run`, and the graph ends at it.
    - `family`, `partition`: as in `JobView`. A family has its own node with `grouped`, or while it has no keys.
    - `keys`: only for a family's node with `grouped`, which has its worst key's state.
    """

    id: str
    kind: str
    applied: bool
    namespace: str = ""
    state: str = ""
    run: str | None = None
    latest_run: str | None = None
    owner: str | msgspec.UnsetType = msgspec.UNSET
    family: str | None = None
    partition: str | None = None
    keys: KeyCounts | None = None


class EdgeView(msgspec.Struct, frozen=True, gc=False):
    """A dependency: `job` depends on `on`. Both are ids of nodes.

    - `inferred`: the spec of `job` does not name `on`, but its query reads what `on` writes.
    - `resource`: what one writes and the other reads, if known.
    - `awaited`: false if `on` has no schedule and is only inferred: no run waits for it.
    - `trigger`: `on` is in the `trigger.success` of `job`, so each of its successes starts `job`. It is not `awaited`.
    """

    job: str
    on: str
    inferred: bool = False
    resource: str = ""
    awaited: bool = True
    trigger: bool = False


class GraphAnswer(msgspec.Struct, frozen=True):
    """The graph of jobs. Each job comes after those that it depends on. `truncated` is true if some are left out."""

    nodes: list[NodeView]
    edges: list[EdgeView]
    truncated: bool = False


class Graphs:
    """The use case for the graph. The work is linear in its size, and is done in slices."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._whole: dict[tuple[str, Reach], GraphAnswer] = {}  # by project and reach
        self._made_of: tuple[ref[Table], int] | None = None  # the table, and its `job_changes`
        self._making = asyncio.Lock()

    async def of(
        self,
        project: str,
        job: str | None,
        *,
        upstream: bool,
        downstream: bool,
        depth: int | None = None,
        reach: Reach = UNLIMITED,
    ) -> GraphAnswer:
        """Return the graph of a project's jobs and their dependencies, or of one job. Raises Refusal.

        The nodes have no `namespace`, `state` and `run` yet: the job board has them.

        Args:
            upstream, downstream: the direction from that job. If neither is set, both are used.
            depth: how many steps from that job; None = any number.
            reach: the graph has the jobs within it, and their direct neighbours.
        """
        await paced(self._context.replica.table.graph_steps())
        table = self._context.replica.table
        keys = dict[JobKey, None]()
        reach.require_project(table, project)
        if job is None:
            return await self._of_project(project, reach)
        if f"{project}/{job}" not in table.rows.families or not reach.has_job(table, (project, job)):
            reach.job(table, project, job)
        starts = [(project, name) for name in families.members(table.rows, project, job) or [job]]
        if upstream or not downstream:
            keys |= await paced(_reach(reach.edges(table, partial(_above, table)), starts, depth))
        if downstream or not upstream:
            keys |= await paced(_reach(reach.edges(table, await paced(_below(table))), starts, depth))
        return await paced(_drawn(table, keys, reach))

    async def _of_project(self, project: str, reach: Reach) -> GraphAnswer:
        """Return the graph of a project. It is made again only after a job has changed."""
        async with self._making:
            table = self._context.replica.table
            made_of = ref(table), table.job_changes
            if made_of != self._made_of or len(self._whole) > GRAPHS_MAX:
                self._made_of = made_of
                self._whole = {}
            if (project, reach) not in self._whole:
                starts = [(project, name) for name in sorted(reach.jobs_of(table, project))]
                starts = [key for key in starts if not watched_by(key[1], trigger_of(table.rows, *key))]
                defined = ((project, name) for name in families.of_project(table.rows.families, project))
                starts += [key for key in defined if _is_empty_family(table, key) and reach.has_job(table, key)]
                keys = await paced(_reach(reach.edges(table, partial(_above, table)), starts, None))
                self._whole[project, reach] = await paced(_drawn(table, keys, reach))
            return self._whole[project, reach]


def grouped_graph(graph: GraphAnswer) -> Steps[GraphAnswer]:
    """Return a graph with one node per family. Of an HTTP dependency that all its members have, one node is left."""
    ids = {node.id: node.id.removesuffix(f".{node.partition}") for node in graph.nodes if node.partition}
    nodes = {}
    for node in graph.nodes:
        name = ids.get(node.id, node.id)
        nodes[name] = msgspec.structs.replace(node, id=name, partition=None)
        yield
    edges = {}
    for edge in graph.edges:
        job, on = ids.get(edge.job, edge.job), ids.get(edge.on, edge.on)
        edges[job, on] = msgspec.structs.replace(edge, job=job, on=on)
        yield
    return GraphAnswer(list(nodes.values()), list(edges.values()), graph.truncated)


def _is_empty_family(table: Table, key: JobKey) -> bool:
    family = table.rows.families.get("/".join(key))
    return family is not None and not family.keys


def _awaited(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs that a job waits for. A family without keys stands in for its future members."""
    job = families.definition(table.rows, *key)
    declared = awaited_jobs(job) if job is not None and table.rows.families else []
    if _is_empty_family(table, key):
        return declared
    return [*job_links.upstreams(table, key), *(one for one in declared if _is_empty_family(table, one))]


def _above(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs on which a job depends, with the writers that no run waits for."""
    return [*_awaited(table, key), *_triggering(table, key), *table.graph.unscheduled(key)]


def _triggering(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs in a job's `trigger.success`."""
    row = table.rows.triggered.get("/".join(key))
    return [] if row is None else [(key[0], name) for name in row.starts.success]


def _below(table: Table) -> Steps[Edges]:
    """Return the reverse of `_above`."""
    readers: dict[JobKey, list[JobKey]] = {}
    for project, jobs in list(table.rows.resources.items()):
        for name in list(jobs):
            for writer in table.graph.unscheduled((project, name)):
                readers.setdefault(writer, []).append((project, name))
            yield
    for key in map(job_of, table.rows.triggered):
        for upstream in _triggering(table, key):
            readers.setdefault(upstream, []).append(key)
    return lambda key: [*job_links.downstreams(table, key), *readers.get(key, ())]


def _reach(edges: Edges, starts: Iterable[JobKey], depth: int | None) -> Steps[dict[JobKey, None]]:
    """Return each start and the jobs that can be reached from it, nearest first. Stops above NODES_MAX."""
    found: dict[JobKey, None] = {}
    for start in starts:
        line = [] if start in found else [(start, 0)]
        found[start] = None
        for key, distance in line:  # grows in the loop
            if len(found) > NODES_MAX:
                return found
            if distance != depth:
                for following in edges(key):
                    if following not in found:
                        found[following] = None
                        line.append((following, distance + 1))
            yield
    return found


def _drawn(table: Table, found: Collection[JobKey], reach: Reach) -> Steps[GraphAnswer]:
    """Return the first NODES_MAX jobs and the dependencies among them, each job after its upstreams.

    Each job is visited once, so changes of jobs between two slices cannot lead it in a circle.
    """
    keys = dict.fromkeys(islice(found, NODES_MAX))
    nodes: dict[str, NodeView] = {}
    edges: list[EdgeView] = []
    visited: set[JobKey] = set()
    todo: list[tuple[JobKey, list[JobKey] | None]] = [(key, None) for key in reversed(keys)]
    while todo:
        key, awaited = todo.pop()
        if awaited is not None:
            edges += _add(table, key, awaited, keys, nodes, reach)
        elif key not in visited:
            visited.add(key)
            above = dict.fromkeys((*_awaited(table, key), *_triggering(table, key)))
            awaited = [upstream for upstream in above if upstream in keys]
            todo += [(key, awaited), *((upstream, None) for upstream in reversed(awaited))]
        yield
    return GraphAnswer(list(nodes.values()), edges, truncated=len(found) > NODES_MAX)


def _add(
    table: Table, key: JobKey, awaited: list[JobKey], keys: Collection[JobKey], nodes: dict[str, NodeView], reach: Reach
) -> list[EdgeView]:
    """Add the nodes of a job and of its other dependencies than jobs. Return its edges."""
    graph = table.graph
    row = families.definition(table.rows, *key)
    family, partition = (key[1], None) if _is_empty_family(table, key) else membership(table, key)
    name = "/".join(key)
    edges: list[EdgeView] = []
    own = reach.has_job(table, key)
    if row is not None and own:
        for dependency in row.dependencies:
            if dependency.kind is not DependencyKind.JOB:
                on = f"{dependency.kind} {dependency.name} of {name}"
                nodes[on] = NodeView(on, dependency.kind, applied=True, family=family, partition=partition)
                edges.append(EdgeView(name, on))
    owner = msgspec.UNSET if own or row is None else row.owner
    nodes[name] = NodeView(
        name, DependencyKind.JOB, applied=row is not None, owner=owner, family=family, partition=partition
    )
    triggering = _triggering(table, key)
    inferred = set(graph.inferred(key)).difference(triggering)
    unscheduled = [writer for writer in graph.unscheduled(key) if writer in keys and writer not in triggering]
    return edges + [
        EdgeView(
            name,
            "/".join(upstream),
            inferred=upstream in inferred or upstream in unscheduled,
            resource=graph.resource(key, upstream, wildcards=reach.has_job(table, upstream)),
            awaited=upstream not in unscheduled and upstream not in triggering,
            trigger=upstream in triggering,
        )
        for upstream in (*awaited, *unscheduled)
        if own or reach.has_job(table, upstream)
    ]
