"""The batches in a plan, and the hint for SQL jobs that could use them."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Final

from agent.days.repair.planning.plan import PlannedJob, RepairPlan
from agent.days.repair.selection.request import Rules
from agent.errors import Refusal
from agent.jobspec.batches import cut
from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_checks import is_fit_for_batches
from agent.jobspec.checks.compare_checks import runs_sql
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.instances import tasks_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.partitions import family_of
from agent.jobspec.plugin_copies import Feature, why_too_old
from agent.project.checks.between.inputs import batched_inputs
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.repair_ticks import doubtful_ticks
from agent.runtable.table import Table
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.linked_jobs import LinkedJobs
from agent.store.errors import BlobError
from agent.util.pacing import in_slices

HINT_ABOVE: Final = 60  # executions of one job
HINT_TRIALS_MAX: Final = 10  # jobs that one plan checks for the hint
_FAILED_BEFORE: Final = "some of these days already failed in a batch; to run each day separately, add --batch-size 1"


async def plan_batches(context: Context, catalog: Catalog, plan: RepairPlan, rules: Rules) -> None:
    """Set the batch size and the number of executions of each job, and suggest `batch_size` at most once."""
    if rules.batch_size == 1:
        return
    candidates = []
    async for job in in_slices(plan.jobs.values()):
        if job.prepared is None or job.windows is None:
            continue
        bundle = job.prepared.bundle
        if bundle.job.behavior.batch_size:
            _refuse_old_plugin(catalog, bundle)
            job.batch_size = min(bundle.job.behavior.batch_size, rules.batch_size)
            job.executions = await _executions(catalog.table, job, DataWindows.of(bundle))
            if _FAILED_BEFORE not in plan.notes and _repeats_failed_batch(catalog.table, job):
                plan.notes.append(_FAILED_BEFORE)
        elif len(job.ticks_to_run) > HINT_ABOVE and all(runs_sql(bundle, one) for one in tasks_of(bundle.job).values()):
            candidates.append(bundle)
    for bundle in candidates[:HINT_TRIALS_MAX]:
        with suppress(BlobError):  # the runs report a missing asset
            if await _could_batch(context, catalog, bundle):
                advice = "if each day's result depends only on that day, `behavior.batch_size` can load many at once"
                plan.notes.append(f"{family_of(bundle.job)} runs its query separately for each tick; {advice}")
                return


def _repeats_failed_batch(table: Table, job: PlannedJob) -> bool:
    rows = (table.rows.finished.get(tick.run_id) for tick in job.ticks_to_run if tick.state is TickState.FAILED)
    return job.batch_size > 1 and any(row and row.batch for row in rows)


def _refuse_old_plugin(catalog: Catalog, bundle: Bundle) -> None:
    """Raise Refusal if a plugin that cannot run batches was applied after the job."""
    plugins = catalog.plugins(bundle.project)
    for task in tasks_of(bundle.job).values():
        plugin = plugins.get(task.name)
        if plugin and plugin.origin == "python" and (text := why_too_old(plugin, Feature.BATCHES)):
            raise Refusal("invalid", f"{bundle.job.name}: {text}, or add --batch-size 1", 422)


async def _executions(table: Table, job: PlannedJob, windows: DataWindows) -> int:
    """Return how many executions a job needs if no input fails."""
    running = job.ticks_to_run
    shared = {tick.tick_ms for tick in running if not tick.keeps} - doubtful_ticks(table, *job.key)
    count = len(running) - len(shared)
    planned = (tick.tick_ms for tick in job.ticks.values() if tick.in_goal)
    async for batch in in_slices(cut(windows, planned, job.batch_size)):
        count += sum(is_shared for is_shared, _ticks in groupby(batch, shared.__contains__))
    return count


async def _could_batch(context: Context, catalog: Catalog, bundle: Bundle) -> bool:
    """Return whether an apply would accept `batch_size` for a job without any warning."""
    job = replace(bundle.job, name=family_of(bundle.job), behavior=replace(bundle.job.behavior, batch_size=2))
    assets = {path: await context.load(digest) for path, digest in bundle.assets.items()}
    if not await context.renderer.in_thread(bundle.project, is_fit_for_batches, replace(bundle, job=job), assets):
        return False
    jobs = await LinkedJobs(catalog, bundle.project).before_apply([JobBlob(job)], {job.name: bundle.namespace})
    return not any(batched_inputs(jobs))
