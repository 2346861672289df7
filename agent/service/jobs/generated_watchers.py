"""The watchers that an apply or a rename creates, replaces and deletes together with their jobs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.files.project import runs_elsewhere
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.watchers import SUFFIX, reads_remote, watcher_spec
from agent.runtable.indexes import families
from agent.runtable.table import Table
from agent.runtable.ticks.schedules import disabled_jobs
from agent.runtable.ticks.triggered import watcher_of
from agent.service.context import Context, Sources
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.publisher_checks import refuse_shared_triggers, replacement_notes
from agent.store.blobs import name_of
from agent.util.text import listed

NOTED_MAX: Final = 5  # jobs whose watchers get notes of their own in one apply


def watcher_blob(context: Context, blob: JobBlob) -> JobBlob | None:
    """Return the watcher of a job, with the job's assets and files, or None if it gets none."""
    if context.sources is Sources.NONE or not (blob.job.trigger and blob.job.trigger.watcher):
        return None
    unplaced = msgspec.structs.replace(blob, positions={})  # a job that only moves in its file has not changed
    spec = watcher_spec(blob.job, name_of(msgspec.json.encode(unplaced, order="deterministic")))
    assert spec is not None
    if _is_held_back(context, blob.job):
        spec = replace(spec, behavior=replace(spec.behavior, starts_disabled=True))
    return JobBlob(spec, blob.assets, blob.path, executable=blob.executable, files=blob.files, files_ms=blob.files_ms)


def _is_held_back(context: Context, job: JobSpec) -> bool:
    return context.sources is Sources.LOCAL and reads_remote(job)


def watcher_blobs(context: Context, project: str, blobs: Iterable[JobBlob]) -> list[JobBlob]:
    """Return the watchers of jobs that are being applied. Those of a test get none."""
    if context.replica.table.is_test(project):
        return []
    return [watcher for blob in blobs if (watcher := watcher_blob(context, blob)) is not None]


def refuse_collisions(table: Table, project: str, jobs: Sequence[JobSpec]) -> None:
    """Raise Refusal("exists") if one of these jobs, or an applied one, has the name of a watcher."""
    needs_watcher = {job.name: bool(job.trigger and job.trigger.watcher) for job in jobs}
    for job in jobs:
        name = job.name + SUFFIX
        is_applied = families.definition(table.rows, project, name) and not watcher_of(table.rows, project, job.name)
        if needs_watcher[job.name] and (is_applied or name in needs_watcher):
            raise _taken(job.name)
        if target := target_of(table, project, job.name):
            raise _taken(target)


def _taken(job: str) -> Refusal:
    text = f"the watcher of job {job} needs the name {job}{SUFFIX}, which another job also has; rename one of the jobs"
    return Refusal("exists", text, 409)


def target_of(table: Table, project: str, name: str) -> str:
    """Return the job that a watcher starts, or "" if this is no watcher."""
    row = table.rows.triggered.get(f"{project}/{name}")
    return "" if row is None else row.starts.target


def refuse_watcher(table: Table, project: str, name: str) -> None:
    """Raise Refusal("invalid") if a job is a watcher, which is renamed and deleted only with its job."""
    if target := target_of(table, project, name):
        disable = f"prime job disable {target} --reason TEXT"
        text = f"{name} is the watcher of {target}; change that job, or stop watching with `{disable}`"
        raise Refusal("invalid", text, 422)


class WatcherChanges(NamedTuple):
    """The watchers that an apply deletes, and its notes about what it starts and stops reading."""

    ended: tuple[str, ...]
    notes: tuple[str, ...]


async def changes(
    context: Context, catalog: Catalog, project: str, jobs: Sequence[JobSpec], namespaces: Mapping[str, str]
) -> WatcherChanges:
    """Return what an apply would do to these jobs' watchers. Raises Refusal("exists") if a name or source is taken."""
    refuse_collisions(catalog.table, project, jobs)
    refuse_shared_triggers(catalog.table, project, namespaces)
    ended = await _ended(context, catalog, project, jobs)
    by_job = {job.name: notes for job in jobs if (notes := tuple(_notes(context, catalog, project, [job], ended)))}
    shown = [note for notes in list(by_job.values())[:NOTED_MAX] for note in notes]
    if others := list(by_job)[NOTED_MAX:]:
        text = "more jobs whose watchers are added or removed (see `prime job list --watchers`)"
        shown.append(f"{text}: {listed(others, NOTED_MAX)}")
    return WatcherChanges(ended, tuple(shown))


async def _ended(context: Context, catalog: Catalog, project: str, jobs: Sequence[JobSpec]) -> tuple[str, ...]:
    """Return the applied watchers that these versions of jobs delete. A new watcher may take the place of one.

    In development, a watcher that changes from local files to a remote source starts anew, and therefore disabled.
    """
    ended = []
    for job in jobs:
        if not (name := watcher_of(catalog.table.rows, project, job.name)):
            continue
        old = await catalog.applied_spec(project, job.name)
        turns_remote = _is_held_back(context, job) and not (old and reads_remote(old))
        if turns_remote or not (job.trigger and job.trigger.watcher):
            ended.append(name)
    return tuple(ended)


def _stays_disabled(catalog: Catalog, project: str, name: str) -> bool:
    """Return whether a job's new watcher starts disabled, because the job is or another scheduler runs its project."""
    is_elsewhere = runs_elsewhere(catalog.settings(project).config)
    return is_elsewhere or catalog.is_quiet(project) or name in disabled_jobs(catalog.table.rows, project, [name])


def _notes(
    context: Context, catalog: Catalog, project: str, jobs: Sequence[JobSpec], ended: Sequence[str]
) -> Iterator[str]:
    table = context.replica.table
    if context.sources is Sources.NONE or table.is_test(project):
        return
    for job in jobs:
        watcher = watcher_spec(job)
        if watcher is None and job.name + SUFFIX in ended:
            yield f"{job.name} stops watching, and its watcher's state is deleted"
        is_new = job.name + SUFFIX in ended or not watcher_of(table.rows, project, job.name)
        if watcher is None or not watcher.feeds or not is_new:
            continue
        source = watcher.feeds.source
        enable = f"`prime job enable {job.name}`"
        if _is_held_back(context, job):
            yield f"{job.name} does not read {source} in development; to consume its real events here, run {enable}"
        elif watcher.feeds.of_asset:
            yield f"{job.name} reads {source} whenever a DAG that is scheduled on its asset is enabled"
            yield from replacement_notes(table, project, job.name)
        elif job.behavior.starts_disabled or _stays_disabled(catalog, project, job.name):
            yield f"{job.name} does not read {source} until you run {enable}"
        else:
            yield f"{job.name} starts reading {source} as soon as it is applied"
        if job.trigger and job.trigger.files:
            since = job.trigger.files.since
            which = f" if they were modified since {since} UTC" if since else "; set `since` to skip the older ones"
            yield f"{job.name} also runs for existing files{which}"
