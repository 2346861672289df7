"""What a job can use only once every agent of the cluster has this release.

An agent of the previous release would ignore a new key or fail to render the job. `released_keys.txt` has the keys and
choices that it knows, so a new one is refused without an entry here. `make release` writes that file.
"""

from __future__ import annotations

import dataclasses
import pkgutil
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from functools import cache

import msgspec

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.file_entries import IMPLIED_PROJECT
from agent.jobspec.intervals import zone_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import WindowSpec
from agent.jobspec.python_calls import converts_items
from agent.jobspec.template.functions import FUNCTIONS
from agent.runtable import levels
from agent.runtable.rows.catalog_rows import Project
from agent.service.context import Context


async def refuse_newer_keys(context: Context, settings: Project, blobs: Iterable[JobBlob]) -> None:
    """Raise Refusal("feature_level") if the cluster still has an agent that cannot run one of these jobs."""
    if context.replica.table.rows.level >= levels.NEWEST:
        return
    for blob in blobs:
        assets = [await context.load(digest) for digest in blob.assets.values()]
        for what in (*_newer_keys(blob.job, ""), *_newer_values(blob, assets, settings.presets)):
            context.replica.refuse_newer(levels.NEWEST, f"{what} in job {blob.job.name}")


@cache
def released_keys() -> frozenset[str]:
    """Return `TYPE.NAME` for each field and choice of the previous release's jobs, and its template functions."""
    return frozenset((pkgutil.get_data(__package__, "released_keys.txt") or b"").decode().split())


def _newer_keys(value: object, key: str) -> Iterator[str]:
    """Yield the keys and choices in a part of a job that the previous release lacks. A key at its default is unused."""
    if isinstance(value, Enum):
        if f"{type(value).__name__}.{value.name}" not in released_keys():
            yield f"{key}: {value.value}"
    elif dataclasses.is_dataclass(value):
        for field in dataclasses.fields(value):
            part = getattr(value, field.name)
            path = f"{key}.{field.name}".lstrip(".")
            if f"{type(value).__name__}.{field.name}" in released_keys():
                yield from _newer_keys(part, path)
            elif part not in (msgspec.UNSET, _default_of(field)):
                yield f"the key {path}"
    elif isinstance(value, dict):
        for name, part in value.items():
            yield from _newer_keys(part, f"{key}.{name}")
    elif isinstance(value, tuple):
        for part in value:
            yield from _newer_keys(part, key)


def _default_of(field: dataclasses.Field[object]) -> object:
    return field.default_factory() if callable(field.default_factory) else field.default


def _newer_values(blob: JobBlob, assets: Iterable[bytes], presets: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
    """Yield the texts in a job to which only this release gives a meaning. These checks are written by hand."""
    texts = (msgspec.json.encode(blob.job), *assets)
    for function in FUNCTIONS:
        if f"function.{function}" not in released_keys() and any(function.encode() in text for text in texts):
            yield f"the template function {function}"
    job = blob.job
    if IMPLIED_PROJECT in (job.files or ()):
        yield "the upload of the project without `files`"
    if converts_items(job):
        yield "an annotation that converts `item`"
    if (window := job.task.window) and window.preset and window.location:
        bare = dataclasses.replace(job, task=dataclasses.replace(job.task, window=WindowSpec(preset=window.preset)))
        if len({zone_of(timing_bundle(one, "", "", presets)) for one in (job, bare)}) > 1:
            yield f"a time zone for the window {window.preset}"
