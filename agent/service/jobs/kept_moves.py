"""The check that a job does not leave its files behind when it moves to another namespace."""

from __future__ import annotations

from agent.file_store.backends import Place
from agent.file_store.store import FileStore
from agent.jobspec.errors import Problem
from agent.jobspec.keep import KEY, covers
from agent.runtable.rows.catalog_rows import Job


async def move_problem(store: FileStore, project: str, name: str, applied: Job) -> Problem | None:
    """Return why an applied job must stay in its namespace, or None. Raises BlobError, SecretError."""
    place = Place(project, applied.namespace, name)
    if store.backend.version(place).manifests.held:
        message = f"the job has held changes in the namespace {applied.namespace}"
        hint = f"run it there once they are settled, or discard them with `prime files rm --held {name}`"
        return Problem("", 1, 1, "", message, hint=hint)
    if applied.keep and any(covers(applied.keep, path) for path in (await store.read(place)).kept):
        message = f"the job's kept files belong to the namespace {applied.namespace}, so it would start without them"
        hint = "copy them with `prime files get` and `put`, delete the originals with `prime files rm`, and apply again"
        return Problem("", 1, 1, KEY, message, hint=hint)
    return None
