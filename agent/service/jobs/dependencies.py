"""The dependencies of applied jobs: conversion to rows, and checks for circles and missing jobs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import DependencySpec, JobSpec
from agent.jobspec.render.compile import spec_file
from agent.jobspec.yaml_document import nearest_to_few
from agent.lineage import job_links
from agent.lineage.job_keys import applied_job, relative_name
from agent.lineage.readers import job_key
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, awaited_jobs, edges_of
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.jobs.job_validation import invalid, placed
from agent.service.schedules.terms import followed_key
from agent.util.graphs import circle


def dependency_rows(project: str, job: JobSpec) -> tuple[Dependency, ...]:
    """Convert the dependencies of a job for its row. project: the job's project."""
    return tuple(_row(project, dependency) for dependency in job.dependencies)


def _row(project: str, dependency: DependencySpec) -> Dependency:
    if dependency.http is not None:
        return Dependency(DependencyKind.HTTP, "", dependency.http.name)
    if dependency.command is not None:
        return Dependency(DependencyKind.COMMAND, "", dependency.command.name)
    return Dependency(DependencyKind.JOB, *job_key(project, dependency))


def refuse_circle(table: Table, project: str, rows: Mapping[str, Job], blobs: Mapping[str, JobBlob]) -> None:
    """Raise Refusal("spec_invalid") with the whole circle if these jobs would depend on each other in a circle.

    rows, blobs: the jobs to apply, by name.
    """
    new = {(project, name): row for name, row in rows.items()}
    cycle = circle(edges_of(table.rows.jobs, families.for_cycles(table.rows.families) | new), new)
    if cycle is None:
        return
    at = next(index for index, key in enumerate(cycle) if key in new)  # applied jobs alone have no circle
    cycle = [*cycle[at:-1], *cycle[:at], cycle[at]]
    text = f"the jobs would form a dependency cycle: {' -> '.join(relative_name(project, key) for key in cycle)}"
    raise invalid([_problem(project, blobs[cycle[0][1]], cycle[1], text, Severity.ERROR)])


def missing_jobs(
    table: Table, project: str, blobs: Mapping[str, JobBlob], reach: Reach = UNLIMITED
) -> tuple[Problem, ...]:
    """Return warnings for dependencies on names that no applied job has.

    blobs: the dependent jobs by name. reach: the jobs whose names it can suggest.
    """
    jobs = table.rows.jobs
    missing = [
        (blob, key)
        for name, blob in blobs.items()
        if (row := jobs.get(project, {}).get(name)) is not None
        for key in awaited_jobs(row)
        if families.definition(table.rows, *key) is None
    ]
    hints: dict[JobKey, str] = {}
    for upstream in {key[0] for _blob, key in missing}:
        names = {key[1] for _blob, key in missing if key[0] == upstream}
        hints |= {
            (upstream, name): hint
            for name, hint in nearest_to_few(names, reach.definitions_of(table, upstream)).items()
        }

    def text(blob: JobBlob, key: JobKey) -> str:
        meant = job_links.meant(table, (project, blob.job.name), key)
        if families.definition(table.rows, *meant) is not None:
            until = "the old name works only until another job takes it"
            return f"the job {'/'.join(key)} was renamed: use {relative_name(project, meant)}; {until}"
        until = "until it is applied, only a run imported from another scheduler can satisfy this dependency"
        return f"the job {'/'.join(key)} is not applied{hints[key]}; {until}"

    return tuple(_problem(project, blob, key, text(blob, key), Severity.WARNING) for blob, key in missing)


def may_be_warned_of(table: Table, project: str, names: Iterable[str]) -> dict[str, Job]:
    """Return those of these applied jobs for which the warnings about other jobs need the spec, by name."""
    jobs = table.rows.jobs
    schedules = table.rows.schedules
    found = {}
    for name in names:
        key = (project, name)
        job = jobs.get(project, {}).get(name)
        if job is None:
            continue
        schedule = schedules.get(f"{project}/{name}")
        follows = bool(job.interval and job.dependencies) and (schedule is None or bool(schedule.terms.after))
        misses = bool(job.dependencies) and any(other not in jobs.get(owner, {}) for owner, other in awaited_jobs(job))
        has_lookback = schedule is not None and bool(schedule.terms.lookback_ms)  # its readers can miss late rows
        if any((follows, misses, has_lookback, bool(job.interval) and _has_unscheduled_source(table, key))):
            found[name] = job
    return found


def _has_unscheduled_source(table: Table, key: JobKey) -> bool:
    """Return whether a job waits for a job without a schedule or reads its tables. That may be an event job."""
    upstreams = (applied_job(table, upstream) for upstream in table.graph.upstreams(key))
    return any(row is not None and not row.interval for row in upstreams) or bool(table.graph.unscheduled(key))


def _problem(project: str, blob: JobBlob, upstream: JobKey, text: str, severity: Severity) -> Problem:
    numbers = [
        number
        for number, dependency in enumerate(blob.job.dependencies)
        if dependency.job and job_key(project, dependency) == upstream
    ]
    key = f"dependencies[{numbers[0]}].job" if numbers else "dependencies"
    after = blob.job.schedule.after
    if after and key not in blob.positions and followed_key(project, after) == upstream:
        key = "schedule.after"
    return placed([Problem(spec_file(blob.job), 1, 1, key, text, severity)], blob)[0]
