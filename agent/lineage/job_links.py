"""The dependencies between jobs, in which a former name of a renamed job stands for that job."""

from __future__ import annotations

import sys
from collections.abc import Callable

from agent.runtable import levels
from agent.runtable.indexes.dependencies import JobKey, reached
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks import job_names


def meant(table: Table, key: JobKey, named: JobKey, at_ms: int | None = None) -> JobKey:
    """Return the job that a dependency means. A former name that would close a circle means no other job.

    Args:
        key: the job that has the dependency.
        named: the job as the dependency names it.
        at_ms: when the job was read, if that was not now.
    """
    then = named if at_ms is None else _key(job_names.known_as(table, "/".join(named), at_ms))
    now = _present(table, then)
    if now == then:
        return now

    def edges(job: JobKey) -> list[JobKey]:
        return [_present(table, upstream) for upstream in table.graph.upstreams(job)]

    return then if key in reached(edges, now, sys.maxsize) else now


def upstreams(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs on which a job depends, applied or not, each once."""
    return list(dict.fromkeys(meant(table, key, named) for named in table.graph.upstreams(key)))


def downstreams(table: Table, key: JobKey) -> list[JobKey]:
    """Return the jobs that depend on a job, each once."""
    found = dict.fromkeys(table.graph.downstreams(key))
    for former in table.rows.records.get("/".join(key), TickRecord()).names:
        named = (key[0], former.name)
        found.update(dict.fromkeys(job for job in table.graph.downstreams(named) if meant(table, job, named) == key))
    return list(found)


def knows_builds(table: Table) -> bool:
    """Return whether all agents have the rules for builds."""
    return table.rows.level >= levels.BUILDS


def may_be_build(table: Table, key: JobKey) -> bool:
    """Return whether a job is a build, at least for readers with a window."""
    row = table.rows.schedules.get("/".join(key))
    return row is not None and row.terms.can_build and row.terms.scheduled and knows_builds(table)


def is_written_build(table: Table, key: JobKey) -> bool:
    """Return whether a job is a build because its user has written `needs_ticks: latest`."""
    return may_be_build(table, key) and table.rows.schedules["/".join(key)].terms.supersedes


def across_builds(table: Table, key: JobKey, edges: Callable[[Table, JobKey], list[JobKey]]) -> list[JobKey]:
    """Return the `upstreams` or `downstreams` of a job, and those of each among them that may be a build."""
    found = edges(table, key)
    seen = {key, *found}
    for job in found:  # grows in the loop
        if may_be_build(table, job):
            new = [other for other in edges(table, job) if other not in seen]
            seen.update(new)
            found += new
    return found


def _present(table: Table, key: JobKey) -> JobKey:
    return _key(job_names.meant(table, "/".join(key)))


def _key(text: str) -> JobKey:
    project, _, job = text.partition("/")
    return project, job


def written_by(table: Table, key: JobKey) -> tuple[str, ...]:
    """Return the tables of which a job counts as a writer, in its own spelling."""
    project, name = key
    job = table.rows.jobs.get(project, {}).get(name)
    row = table.rows.resources.get(project, {}).get(name)
    if job is None or row is None:
        return ()
    row = table.claims.granted(project, job.namespace, row)
    return tuple(filter(None, dict.fromkeys((*row.destinations, row.destination))))
