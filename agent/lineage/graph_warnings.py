"""The warnings about the dependencies that prime infers from tables. They need the graph, and no job's spec."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import Final

from agent.lineage.near_misses import near_miss_warnings
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.job_graph import Circle, JobGraph
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.runs.gates import GATES_MAX

ENTANGLED: Final = (
    "more than 1000 dependencies form cycles between jobs that read from each other, so this job does not wait for them"
)
BY_WILDCARD: Final = "a table that matches a wildcard"
CROWDED: Final = (
    f"it depends on more than {GATES_MAX} jobs, so its scheduled runs cannot start; "
    "put /* @ignoreupstream */ before some tables, and list the jobs that matter under `dependencies`"
)


def graph_warnings(
    project: str,
    graph: JobGraph,
    resources: Mapping[str, Mapping[str, JobResources]],
    names: Collection[str],
    scheduled: Mapping[str, str],
    is_own: Callable[[JobKey], bool],
) -> Iterator[tuple[str, str, str]]:
    """Yield a job, a key and a message for each circle, excess of upstream jobs, or table under two names.

    Args:
        resources: those of all jobs, by project and name.
        names: the project's jobs to check.
        scheduled: its scheduled jobs that a warning may name, each with the name under which others depend on it.
        is_own: returns whether the caller may see a job.
    """
    for found in graph.circles:
        if first := next((name for owner, name in found.jobs if owner == project and name in names), None):
            yield first, "", circle_text(graph, found, project, is_own)
    for name in names:
        if (project, name) in graph.entangled:
            yield name, "", ENTANGLED
        if is_crowded(graph, (project, name)):
            yield name, "", CROWDED
    own = resources.get(project, {})
    if readers := [name for name in names if name in scheduled and name in own and own[name].reads]:
        misses = near_miss_warnings(project, graph, resources, readers, scheduled)
        yield from ((name, "task", text) for name, text in misses.items())


def seen_resource(graph: JobGraph, key: JobKey, upstream: JobKey, is_own: Callable[[JobKey], bool]) -> str:
    """Return what one job reads and another writes, unless only a wildcard has found another team's table (P8)."""
    return graph.resource(key, upstream, wildcards=is_own(upstream)) or BY_WILDCARD


def circle_text(graph: JobGraph, found: Circle, project: str, is_own: Callable[[JobKey], bool]) -> str:
    """Return the description of a circle, with the tables that the caller may see."""
    links = zip(pairwise(found.jobs), found.resources, strict=True)
    seen = (resource and any(map(is_own, pair)) and seen_resource(graph, *pair, is_own) for pair, resource in links)
    return replace(found, resources=tuple(name or "" for name in seen)).text(project)


def is_crowded(graph: JobGraph, key: JobKey) -> bool:
    """Return whether a job has more upstreams than a run can wait for. Fan-ins have their own check."""
    upstreams = graph.upstreams(key)
    return len(upstreams) > GATES_MAX and not any(map(graph.is_member, upstreams))
