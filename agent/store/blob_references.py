"""The references from runs and blobs to other blobs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Final

import msgspec

from agent.migrations.blobs import load_bundle, load_job
from agent.runtable.rows.model import Run, TableImage
from agent.store.finished_blobs import Root

FILES: Final = "files"  # the kind of a `SealedManifest`


class SealedManifest(msgspec.Struct, array_like=True, frozen=True):
    """The blob that lists kept files or held changes. Only its references can be read without the project's key."""

    blobs: tuple[str, ...]
    ciphertext: bytes


def manifests_in(rows: TableImage) -> list[Root]:
    """Return the manifests of all kept files and held changes."""
    return [(FILES, digest) for digest in (*rows.kept_files.values(), *rows.held_files.values())]


class _Undo(msgspec.Struct):
    blobs: list[str]


def named_by_catalog(rows: TableImage) -> Iterator[Root]:
    """Return the blobs of the applied jobs and the recorded deployments. The table may change while it is iterated."""
    jobs = [job for of_project in rows.jobs.values() for job in of_project.values()]
    jobs += (family.job for family in rows.families.values())
    records = [record for deployments in rows.deployments.values() for record in deployments.records]
    return chain(
        (("job", job.spec) for job in jobs),
        (("asset", job.source) for job in jobs if job.source),  # its spec references the same assets and archives
        (("undo", record.undo) for record in records),
    )


def named_by_run(run: Run) -> Iterator[Root]:
    """Yield the blobs that a run references directly."""
    if run.bundle:  # a run that was only reported has none
        yield "bundle", run.bundle
    for instance in run.instances:
        if instance.kept is not None and instance.kept.outputs is not None:
            yield "outputs", instance.kept.outputs
        for attempt in instance.attempts:
            if attempt.compiled is not None:
                yield "manifest", attempt.compiled
            if attempt.outputs is not None:
                yield "outputs", attempt.outputs


def blob_references(kind: str, data: bytes) -> Iterable[str]:
    """Return the digests that a blob of this kind references."""
    if kind == "job":
        return load_job(data).blobs
    if kind == "bundle":
        return load_bundle(data).blobs
    if kind == FILES:
        return msgspec.msgpack.decode(data, type=SealedManifest).blobs
    if kind == "undo":
        return msgspec.json.decode(data, type=_Undo).blobs
    if kind in ("outputs", "asset"):
        return ()
    manifest: dict[str, Any] = msgspec.json.decode(data)
    digests: dict[str, str] = manifest["assets"]
    return digests.values()
