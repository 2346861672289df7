"""What the newest attempt of a dbt job has made of a model, by the outputs of `plugins/programs/dbt_results.py`."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec import dbt_models
from agent.jobspec.dbt_models import Model
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Attempt, Run
from agent.service.context import Context
from agent.service.queries import Queries
from agent.service.tables.views import ModelView
from agent.store.errors import BlobError
from agent.store.history_listing import RunFilter

log = logging.getLogger(__name__)

RUNS: Final = 50  # the newest ones, of which some may only wait
UNKNOWN: Final = "unknown"
_DONE: Final = frozenset({"success", "pass", "no-op", "reused", "warn"})


class Outputs(msgspec.Struct, frozen=True):
    """The outputs of an attempt. `failed` and `details` can be cut, and `again` can be missing."""

    nodes: int
    errors: int
    skipped: int
    failed: list[str] = []
    again: str = ""
    details: list[tuple[str, str, float | None, str]] = []


def view_of(model: Model, outputs: Outputs) -> ModelView:
    """Return what the outputs of an attempt say about a model that its job has listed."""
    statuses = {node: status for node, status, _seconds, _error in outputs.details}
    failed = {*outputs.failed, *(node for node, status in statuses.items() if status not in {*_DONE, "skipped"})}
    tests = [test for test in model.tests if test in failed]
    return ModelView(id=model.id, result=_result(model, outputs, statuses, failed), failed_tests=tests)


def _result(model: Model, outputs: Outputs, statuses: dict[str, str], failed: set[str]) -> str:
    if model.id in failed:
        return "failed"
    if model.id in statuses:
        return "built" if statuses[model.id] in _DONE else "skipped"
    if len(statuses) >= outputs.nodes:  # the run has selected other nodes
        return UNKNOWN
    has_all_errors = sum(not node.startswith("operation.") for node in failed) >= outputs.errors
    if model.digest in outputs.again.split():
        return "skipped" if has_all_errors else UNKNOWN
    has_all_skips = sum(status == "skipped" for status in statuses.values()) >= outputs.skipped
    return "built" if outputs.again or (has_all_errors and has_all_skips) else UNKNOWN


async def newest_result(context: Context, queries: Queries, job: JobKey, namespace: str, model: Model) -> ModelView:
    """Return a model as the last ended attempt has left it, among the newest runs of its job."""
    runs = (await queries.page(RunFilter(project=job[0], namespace=namespace, job=job[1]), RUNS)).runs
    ended = ((run, attempt) for run in runs if (attempt := _last_ended(run, model)) is not None)
    run, attempt = max(ended, key=lambda found: found[1].finished_at_ms or 0, default=(None, None))
    unknown = ModelView(id=model.id, result=UNKNOWN, failed_tests=[])
    if run is None or attempt is None:
        return unknown
    try:
        if attempt.outputs and await _had(context, queries, run, model):
            return view_of(model, msgspec.json.decode(await context.load(attempt.outputs), type=Outputs))
    except (BlobError, Refusal, ValueError) as error:  # retention is deleting the run, or dbt has not written them
        log.debug("the outputs of a run are not available", extra={"job": "/".join(job), "error": str(error)})
    return unknown


def _last_ended(run: Run, model: Model) -> Attempt | None:
    own = (
        one
        for one in run.instances
        if (one.plan.item_of or one.plan.name, one.plan.item) == (model.instance, model.item)
    )
    attempts = (attempt for one in own for attempt in reversed(one.attempts))
    return next((one for one in attempts if one.started_at_ms is not None and one.finished_at_ms is not None), None)


async def _had(context: Context, queries: Queries, run: Run, model: Model) -> bool:
    """Return whether the job had a model when it got a run. Raises BlobError, Refusal, ValueError."""
    asset = (await queries.bundle(run)).assets.get(dbt_models.ASSET)
    if asset is None:
        return False
    graph = await asyncio.to_thread(dbt_models.decode, await context.load(asset))
    return any((one.id, one.table) == (model.id, model.table) for one in graph.models)
