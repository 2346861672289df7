"""The dependency graph of applied jobs: the jobs upstream and downstream of one.

All functions are pure, and none is recursive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

from agent.runtable.rows.catalog_rows import DependencyKind, Job
from agent.util.graphs import circle as circle  # the archived rules import it from here

JobKey = tuple[str, str]  # project, job
Jobs = Mapping[str, Mapping[str, Job]]  # like `TableImage.jobs`
Edges = Callable[[JobKey], Sequence[JobKey]]


def awaited_jobs(job: Job) -> list[JobKey]:
    """Return the jobs of this cluster on which a job depends, applied or not, each once, in the order of its spec."""
    upstreams = (upstream for upstream in job.dependencies if upstream.kind is DependencyKind.JOB)
    return list(dict.fromkeys((upstream.project, upstream.name) for upstream in upstreams))


def edges_of(jobs: Jobs, new: Mapping[JobKey, Job] | None = None) -> Edges:
    """Return a function from a job to the jobs it depends on, none for an unknown job.

    Args:
        new: jobs that are about to be applied.
    """

    def edges(key: JobKey) -> Sequence[JobKey]:
        job = (new or {}).get(key) or jobs.get(key[0], {}).get(key[1])
        return awaited_jobs(job) if job is not None else ()

    return edges


def reached(edges: Edges, start: JobKey, at_most: int, depth: int | None = None) -> list[JobKey]:
    """Return the jobs that can be reached from a job, itself first, nearest first; at most `at_most` + 1.

    depth: how many steps they can be away; None = any number.
    """
    distances = {start: 0}
    for key in (line := [start]):  # grows in the loop
        if distances[key] == depth:
            break
        for following in edges(key):
            if following not in distances and len(distances) <= at_most:
                distances[following] = distances[key] + 1
                line.append(following)
    return line


def in_order(edges: Edges, keys: Iterable[JobKey]) -> list[JobKey]:
    """Sort jobs so that each comes after those it depends on, else in the given order. There must be no circle."""
    wanted = dict.fromkeys(keys)
    placed: dict[JobKey, None] = {}
    for key in wanted:
        open_ = [key]
        while open_:
            first = [key for key in edges(open_[-1]) if key in wanted and key not in placed]
            if first:
                open_ += reversed(first)
            else:
                placed.setdefault(open_.pop())
    return list(placed)
