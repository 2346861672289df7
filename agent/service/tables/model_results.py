"""What the newest attempt of a dbt job has made of a model, by the outputs of `plugins/programs/dbt/results.py`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Model
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Attempt, Run
from agent.service.context import Context
from agent.service.queries import Queries
from agent.service.tables.views import ModelView
from agent.store.errors import BlobError
from agent.store.history.listing import RunFilter
from agent.util.pacing import in_slices

log = logging.getLogger(__name__)

RUNS: Final = 50  # the newest ones, of which some may only wait
UNKNOWN: Final = "unknown"
_WORST_FIRST: Final = ("failed", "skipped", UNKNOWN, "built")
_DONE: Final = frozenset({"success", "pass", "no-op", "reused", "warn"})
_Builder = tuple[str, str]  # a task or step, and its item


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


async def newest_result(
    context: Context, queries: Queries, job: JobKey, namespace: str, models: Sequence[Model]
) -> ModelView:
    """Return a table's model as the last ended attempts have left it, among the newest runs of its job.

    models: one for each step or item that builds the table. The worst result counts.
    """
    runs = (await queries.page(RunFilter(project=job[0], namespace=namespace, job=job[1]), RUNS)).runs
    newest, views = await _newest_attempts(runs, {(one.instance, one.item) for one in models}), []
    built: dict[str, set[tuple[str, str]]] = {}  # by run
    for model in models:
        view, found = ModelView(id=model.id, result=UNKNOWN, failed_tests=[]), newest.get((model.instance, model.item))
        try:
            if found is not None and (outputs := found[1].outputs):
                run = found[0]
                if run.id not in built:
                    built[run.id] = await _models_of(context, queries, run)
                if (model.id, model.table) in built[run.id]:
                    view = view_of(model, msgspec.json.decode(await context.load(outputs), type=Outputs))
        except (BlobError, Refusal, ValueError) as error:  # retention is deleting the run, or dbt has not written them
            log.debug("the outputs of a run are not available", extra={"job": "/".join(job), "error": str(error)})
        views.append(view)
    worst = min(views, key=lambda view: _WORST_FIRST.index(view.result))
    tests = dict.fromkeys(test for view in views for test in view.failed_tests)
    return ModelView(id=worst.id, result=worst.result, failed_tests=list(tests))


async def _newest_attempts(runs: Sequence[Run], wanted: set[_Builder]) -> dict[_Builder, tuple[Run, Attempt]]:
    """Return the attempt that has ended last, with its run, for each wanted builder that has one."""
    ended = [
        ((one.plan.in_job, one.plan.item), (run, attempt))
        async for run in in_slices(reversed(runs))
        for one in run.instances
        if (one.plan.in_job, one.plan.item) in wanted
        for attempt in one.attempts
        if attempt.started_at_ms is not None and attempt.finished_at_ms is not None
    ]
    return dict(sorted(ended, key=lambda found: found[1][1].finished_at_ms or 0))


async def _models_of(context: Context, queries: Queries, run: Run) -> set[tuple[str, str]]:
    """Return the id and the table of each model that the job had for a run. Raises BlobError, Refusal, ValueError."""
    asset = (await queries.bundle(run)).assets.get(dbt_models.ASSET)
    if asset is None:
        return set()
    graph = await asyncio.to_thread(dbt_models.decode, await context.load(asset))
    return {(one.id, one.table) for one in graph.models}
