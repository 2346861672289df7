"""The check that a job does not leave its files behind when it moves to another namespace."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from agent.file_store.backends import Place
from agent.file_store.manifest import Kind
from agent.file_store.store import FileStore
from agent.jobspec.errors import Problem
from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.keep import KEY, covers
from agent.runtable.rows.catalog_rows import Job
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from prime._left_files import named


async def move_problem(store: FileStore, project: str, name: str, applied: Job, namespace: str) -> Problem | None:
    """Return why an applied job cannot move to a namespace, or None. Raises BlobError, SecretError."""
    place = Place(project, applied.namespace, name)
    if store.backend.version(place).manifests.held:
        message = f"the job has held changes in the namespace {applied.namespace}"
        hint = f"run it there once they are settled, or discard them with `prime files rm --held {name}`"
        return Problem("", 1, 1, "", message, hint=hint)
    if applied.keep and any(covers(applied.keep, path) for path in (await store.read(place)).kept):
        message = f"the job's kept files belong to the namespace {applied.namespace}, so it would start without them"
        return Problem("", 1, 1, KEY, message, hint=_how_to_move(applied.namespace, namespace))
    return None


async def recreation_problem(
    catalog: Catalog, place: Place, keep: Iterable[str], deleted: Collection[str], readable: Reach
) -> Problem | None:
    """Return an error if a new job would start empty, while no job keeps its paths in the namespace that has them.

    deleted: the jobs that the same apply deletes. readable: where the caller may list kept files (P8).
    Raises BlobError, SecretError.
    """
    project, store = place.project, catalog.file_store
    others = [name for name in catalog.settings(project).namespaces if name != place.namespace]
    others = [name for name in others if f"{project}/{name}" in catalog.table.rows.kept_files]
    others = [name for name in others if readable.has(project, name)]
    if not others:
        return None
    own = await _files(store, place)
    empty = [entry for entry in keep if entry != WHOLE_PROJECT and not any(covers([entry], path) for path in own)]
    staying = [row for name, row in catalog.table.rows.jobs.get(project, {}).items() if name not in deleted]
    for namespace in others if empty else ():
        in_use = {entry for row in staying if row.namespace == namespace for entry in row.keep}
        files = await _files(store, Place(project, namespace))
        if left := [path for path in files if covers(empty, path) and not covers(in_use, path)]:
            message = f"the job would start empty, although the namespace {namespace} still has {named(left)}"
            steps = _how_to_move(namespace, place.namespace)
            hint = f"to continue from those files, {steps}; to start empty, only delete them"
            return Problem("", 1, 1, KEY, message, hint=hint)
    return None


def _how_to_move(old: str, new: str) -> str:
    return (
        f"download them with `prime files get PATH --namespace {old}`, upload them with `prime files put PATH "
        f"--namespace {new}`, delete the originals with `prime files rm PATH --namespace {old}`, list PATH in "
        ".primeignore, and apply again"
    )


async def _files(store: FileStore, place: Place) -> list[str]:
    return [path for path, entry in (await store.read(place)).kept.items() if entry.kind is Kind.FILE]
