"""The check that a job which takes over a kept path continues from the last version that another job has written."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from agent.file_store.backends import Place
from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import KEY, covers, overlaps
from agent.migrations.blobs import load_bundle
from agent.project.checks.between.job_set import Finding
from agent.runtable.rows.model import Run, RunState
from agent.service.jobs.catalog import Catalog
from prime._left_files import named


async def takeover_findings(
    catalog: Catalog, project: str, jobs: Sequence[JobSpec], namespaces: Mapping[str, str], deleted: Collection[str]
) -> list[Finding]:
    """Return why new versions of jobs cannot have the paths that they add to `keep`. Raises BlobError, SecretError.

    namespaces: by name. deleted: the jobs that the same apply deletes.
    """
    if not any(job.keep for job in jobs):
        return []
    applied = {name: row.keep or () for name, row in catalog.table.rows.jobs.get(project, {}).items()}
    future = applied | {job.name: job.keep or () for job in jobs} | dict.fromkeys(deleted, ())
    started = _started_runs(catalog, project)
    found = []
    for job in jobs:
        if added := [path for path in job.keep or () if not covers(applied.get(job.name, ()), path)]:
            place = Place(project, namespaces[job.name], job.name)
            others = [run for run in started if run.namespace == place.namespace and run.job != job.name]
            problem = await _last_writer(catalog, job.name, added, others, future)
            problem = problem or await _held(catalog, place, added, deleted)
            found += [Finding(job.name, problem)] if problem else []
    return found


async def _last_writer(
    catalog: Catalog, job: str, added: Sequence[str], runs: Sequence[Run], future: Mapping[str, Sequence[str]]
) -> Problem | None:
    """Return an error if a run will still save one of some paths, although its job is giving that path up.

    future: each job's `keep` after the apply. Jobs that go on sharing a path take turns, which another check ensures.
    """
    for run in runs:
        released = [path for path in added if not overlaps(future.get(run.job, ()), path)]
        keep = load_bundle(await catalog.load(run.bundle)).job.keep or ()
        if shared := [path for path in released if overlaps(keep, path)]:
            message = f"run {run.id} of {run.job} has not saved {named(shared)} yet, so this job could repeat its work"
            hint = (
                f"wait for it with `prime run wait {run.id}`, or cancel it, and try again; "
                f"if you renamed the job, first run `prime job rename {run.job} {job}`"
            )
            return Problem("", 1, 1, KEY, message, hint=hint)
    return None


def _started_runs(catalog: Catalog, project: str) -> list[Run]:
    """Return a project's started runs that may keep files. `keep` limits a job to one at a time."""
    runs = (run for run in catalog.table.rows.runs.values() if run.project == project and run.max_active == 1)
    return [run for run in runs if run.state is RunState.RUNNING]


async def _held(catalog: Catalog, place: Place, added: Sequence[str], deleted: Collection[str]) -> Problem | None:
    """Return an error if the apply deletes a job that has held changes to any of the added paths."""
    store = catalog.file_store
    for name in store.backend.held_jobs(place):
        held = (await store.read(place._replace(job=name))).held if name in deleted else None
        if held and (shared := [path for path in added if overlaps([*held.changes, *held.missing], path)]):
            message = f"the latest changes to {named(shared)} are held with {name}, and would be deleted with it"
            hint = (
                f"if you renamed the job, first run `prime job rename {name} {place.job}`; "
                f"to discard them, run `prime files rm --held {name}`"
            )
            return Problem("", 1, 1, KEY, message, hint=hint)
    return None
