"""What a job can use only once every agent of the cluster has this release.

An agent of the previous release would ignore a new key or fail to render the job. The next release empties the list.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import ParamType
from agent.jobspec.python_calls import calls_function
from agent.jobspec.render.declared_tables import declares_tables
from agent.jobspec.render.notifications import targets_of
from agent.jobspec.tables.dbt_models import listed_tasks
from agent.runtable import levels
from agent.runtable.rows.notification_rows import EventKind
from agent.service.context import Context


async def refuse_newer_keys(context: Context, blobs: Iterable[JobBlob]) -> None:
    """Raise Refusal("feature_level") if the cluster still has an agent that cannot run one of these jobs."""
    if context.replica.table.rows.level >= levels.NEWEST:
        return
    for blob in blobs:
        assets = [await context.load(digest) for digest in blob.assets.values()]
        for what in _newer_keys(blob, assets):
            context.replica.refuse_newer(levels.NEWEST, f"{what} in the job {blob.job.name}")


def _newer_keys(blob: JobBlob, assets: Iterable[bytes]) -> Iterator[str]:
    """Yield the name of each thing in a job that the previous release lacks."""
    texts = (msgspec.json.encode(blob.job), *assets)
    for function in ("sqlQuote", "withPrefix"):
        if any(function.encode() in text for text in texts):
            yield f"the template function {function}"
    if blob.job.steps:
        yield "steps"
    if blob.job.behavior.max_active_steps:
        yield "behavior.max_active_steps"
    if blob.job.behavior.wait_for_window:
        yield "behavior.wait_for_window"
    if "T" in blob.job.schedule.start_date + blob.job.schedule.end_date:
        yield "a start_date or end_date with a time"
    if blob.job.api:
        yield "the key api"
    if blob.job.metadata.kubernetes.large_outputs:
        yield "metadata.kubernetes.large_outputs"
    if blob.job.inputs:
        yield "the key inputs"
    if calls_function(blob.job):
        yield "a Python function"
    if blob.job.trigger:
        yield "the key trigger"
    if any(target.on == EventKind.PROBLEM for target in targets_of(blob.job)):
        yield "the event problem"
    yield from _newer_params(blob)
    yield from _newer_data_keys(blob)


def _newer_data_keys(blob: JobBlob) -> Iterator[str]:
    if declares_tables(blob.job):
        yield "reads or writes"
    if listed_tasks(blob.job):
        yield "the config MODELS"
    if blob.job.revision or blob.job.revision_since:
        yield "revision or revision_since"


def _newer_params(blob: JobBlob) -> Iterator[str]:
    for param in blob.job.params.values():
        if param.choices:
            yield "params.NAME.choices"
        if param.type in {ParamType.DATE, ParamType.JSON}:
            yield f"a param of the type {param.type}"
