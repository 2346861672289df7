"""The refusal of an apply that would take a setting away from a job that another repository deploys.

A project file replaces the project's settings as a whole, although it may define only some of its jobs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import cache
from itertools import chain
from typing import Final

from agent.errors import Refusal
from agent.jobspec.files.pools import of_step, pool_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.watchers import SUFFIX
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Job, Project
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.changes import Changes
from agent.service.jobs.code.changes import CodeChanges, variables_in
from agent.util.pacing import in_slices
from agent.util.text import listed

_HINT: Final = (
    "if those jobs are obsolete, delete them with `prime job apply --prune` or `prime job delete JOB`; otherwise keep "
    "the settings in this project file, because all repositories share them, or move each variable to the namespace "
    "that reads it"
)


def own_jobs(planning: Catalog, project: str, changes: Changes, sent: Collection[str]) -> Collection[str]:
    """Return the jobs that an apply speaks for. With settings alone, those are the jobs of its namespaces."""
    applied = families.definitions(planning.table.rows, project)
    namespaces = changes.settings and changes.settings.namespaces
    is_development = changes.is_recorded is False  # `prime dev` owns its cluster
    if not namespaces or changes.undoes or is_development:
        return applied
    if named := {*sent, *changes.skipped, *chain.from_iterable(changes.unchanged.values())}:
        return named.union(changes.deleted)
    return {name for name, job in applied.items() if job.namespace in namespaces}


async def refuse_foreign_users(planning: Catalog, project: str, own: Collection[str], reach: Reach) -> None:
    """Raise Refusal("setting_in_use") if an apply removes a variable or pool that a job outside its files uses.

    A shared variable may get a new value, except in a repository's first apply, where that is a clash of names.

    planning: from `Catalog.planning`. own: the jobs that the apply sends, keeps, skips or deletes.
    """
    old, new = planning.table.rows.projects.get(project), planning.settings(project)
    if old is None or old == new:
        return
    applied = reach.definitions_of(planning.table, project)
    foreign = [name for name in applied if name.removesuffix(SUFFIX) not in own]
    is_first = len(foreign) == len(applied)
    code = planning.code_changes(project)

    @cache
    def remaining(namespace: str) -> dict[str, str]:
        after = variables_in(new, namespace)
        return after if is_first else {key: value for key, value in code.variables(namespace).items() if key in after}

    users = {}
    async for name, blob in in_slices((await planning.blobs_by_name(project, foreign)).items()):
        row = applied[name]
        if lost_pools(blob.job, old, new) or await code.reads_changed(row, blob, remaining(row.namespace)):
            users[name.removesuffix(SUFFIX)] = row, blob
    if users:
        first = min(users)
        row, blob = users[first]
        used = lost_pools(blob.job, old, new) + await _changed_variables(code, row, blob, remaining(row.namespace))
        verb = "changes or removes" if is_first else "removes"
        jobs = f"{listed(sorted(users))} ({first} uses {listed(used)})"
        text = f"this apply {verb} a variable or pool that is used by jobs outside its files: {jobs}"
        raise Refusal("setting_in_use", text, 409, hint=_HINT)


async def _changed_variables(code: CodeChanges, row: Job, blob: JobBlob, after: Mapping[str, str]) -> list[str]:
    """Return the variables that a job reads and that differ in `after`. Each also exists in upper case."""
    before = code.variables(row.namespace)
    names = {name.upper(): name for name, _value in sorted(before.items() ^ after.items())}
    found = []
    for upper, name in names.items():
        others = {key: value for key, value in before.items() if key.upper() != upper}
        changed = {key: value for key, value in after.items() if key.upper() == upper}
        if await code.reads_changed(row, blob, others | changed):
            found.append(name)
    return found


def lost_pools(job: JobSpec, old: Project, new: Project) -> list[str]:
    """Return the pools that a job would wait for, and that new settings remove."""
    return sorted({pool for pool in _pools(job, new) if pool in old.slots and pool not in new.slots})


def _pools(job: JobSpec, settings: Project) -> Iterator[str]:
    scheduler = job.metadata.scheduler
    yield pool_of(scheduler, settings.slots)
    for step in job.steps or ():
        yield pool_of(of_step(scheduler, step), settings.slots)
