"""The dependencies between jobs, in which a former name of a renamed job stands for that job."""

from __future__ import annotations

import sys
from collections.abc import Callable

from agent.jobspec.needed_ticks import PastKind, ReadThrough
from agent.lineage import partitions
from agent.lineage.job_keys import applied_job, job_of, key_meant, path_of, present_key, record_of, schedule_of
from agent.runtable.indexes.dependencies import JobKey, reached
from agent.runtable.table import Table


def meant(table: Table, key: JobKey, named: JobKey, at_ms: int | None = None) -> JobKey:
    """Return the job that a dependency refers to, after renames.

    If `orders` was renamed to `sales`, a dependency on `orders` refers to `sales`. But if `sales` itself depends on the
    dependent job, that would form a cycle, and the name `orders` stays.

    Args:
        key: the job that has the dependency.
        named: the upstream job, as the dependency names it.
        at_ms: the time at which that name was read, or None for now.
    """
    if at_ms is not None:
        named = present_key(table, path_of(named), at_ms)
    renamed = _present_name(table, named)
    if renamed == named:  # no rename
        return named

    def present_upstreams(job: JobKey) -> list[JobKey]:
        return [_present_name(table, upstream) for upstream in table.graph.upstreams(job)]

    forms_cycle = key in reached(present_upstreams, renamed, sys.maxsize)
    return named if forms_cycle else renamed


def upstreams(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs on which a job depends directly, each once and by its present name. Some may not be applied."""
    found = [meant(table, key, named) for named in table.graph.upstreams(key)]
    return list(dict.fromkeys(found))


def upstream_paths(table: Table, path: str) -> list[str]:
    """Return the same jobs as `upstreams`, for a caller that works with paths."""
    return [path_of(key) for key in upstreams(table, job_of(path))]


def downstreams(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs that depend directly on a job, by its present name or a former one. Each appears once."""
    project, _name = key
    found = list(table.graph.downstreams(key))
    for former in record_of(table, key).names:
        former_key = (project, former.name)
        dependents = table.graph.downstreams(former_key)
        # Another job may have taken the former name since.
        found += [job for job in dependents if meant(table, job, former_key) == key]
    return list(dict.fromkeys(found))


def may_be_build(table: Table, key: JobKey) -> bool:
    """Return whether some readers treat a job as a build: a scheduled job that replaces all its data in each run.

    A job with `needs_ticks: latest` is a build for all readers. A function without a window is one only for some.
    """
    return _read_through(table, key) is not ReadThrough.NO_READER


def is_written_build(table: Table, key: JobKey) -> bool:
    """Return whether a job is a build for all readers, because its user has written `needs_ticks: latest`."""
    return _read_through(table, key) is ReadThrough.ALL_READERS


def _read_through(table: Table, key: JobKey) -> ReadThrough:
    """Return which readers treat a job as a build. It reads no spec, because the stored terms have that."""
    schedule = schedule_of(table, key)
    if schedule is None or not schedule.terms.can_build:  # it is neither a rebuild nor a function without a window
        return ReadThrough.NO_READER
    if not schedule.terms.scheduled:
        return ReadThrough.NO_READER
    kind = PastKind.REBUILD if schedule.terms.supersedes else PastKind.LATEST_BY_DEFAULT
    return kind.read_through


def across_builds(table: Table, key: JobKey, edges: Callable[[Table, JobKey], list[JobKey]]) -> list[JobKey]:
    """Return the neighbours of a job in one direction, and the jobs beyond each neighbour that may be a build.

    `edges` is `upstreams` or `downstreams`. Downstream of the load in `load -> build -> report -> mail`, the result is
    the build and the report.
    """
    found = edges(table, key)
    seen = {key, *found}
    for job in found:  # grows in the loop
        if may_be_build(table, job):
            beyond = [other for other in edges(table, job) if other not in seen]
            beyond = partitions.without_other_keys(table, key, beyond, are_upstream=edges is upstreams)
            seen.update(beyond)
            found += beyond
    return found


def written_by(table: Table, key: JobKey) -> tuple[str, ...]:
    """Return the names of the tables that a job writes, as the job spells them, except those of another namespace."""
    project, name = key
    job = applied_job(table, key)
    declared = table.rows.resources.get(project, {}).get(name)
    if job is None or declared is None:  # the job is not applied, or names no table
        return ()
    granted = table.claims.granted(project, job.namespace, declared)
    # A job with `for_each` can have several destinations, and "" stands for none.
    destinations = dict.fromkeys((*granted.destinations, granted.destination))
    return tuple(filter(None, destinations))


def _present_name(table: Table, key: JobKey) -> JobKey:
    """Return the job that has this name, or that had it before a rename."""
    return key_meant(table, path_of(key))
