"""The jobs that 0.30.0 stored keep their steps after a teardown, and add no batches to their dbt models unasked.

Both keys only steer prime's own decisions, so `with_old_repairs` spells them out where those are made. A task never
gets them, because `TABLE_STATS` counts more tables once `INCREMENTAL` is set.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import UNSET

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.jobspec import HookSpec, HookType, JobSpec, TaskSpec
from agent.jobspec.python_calls import has_sources, is_dag
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Incremental
from agent.jobspec.tables.dbt_warnings import keeps_ledger


def with_old_repairs(job: JobSpec) -> JobSpec:
    """Return a job with `discards_steps: false` and `INCREMENTAL: show` wherever its release assumed them."""
    if job.level:
        return job
    hooks = tuple(replace(hook, discards_steps=False) if _is_undeclared(hook) else hook for hook in job.hooks)
    steps = tuple(map(_showing, job.steps)) if job.steps else job.steps
    return replace(job, hooks=hooks, task=_showing(job.task), steps=steps)


def has_undeclared_teardown(bundle: Bundle) -> bool:
    """Return whether a teardown hook does not say if it removes the steps' output."""
    return not is_dag(bundle.job) and any(map(_is_undeclared, bundle.job.hooks))


def may_add_batches(bundle: Bundle) -> bool:
    """Return whether a dbt job would get `INCREMENTAL: repair`. Its models are not read."""
    job = bundle.job
    has_models = bool(dbt_models.assets_of(job, bundle.assets))
    return (
        has_models
        and keeps_ledger(job)
        and not all(map(dbt_models.written_mode, dbt_models.asking_tasks(job).values()))
    )


def may_read_one_end(bundle: Bundle) -> bool:
    """Return whether a job calls a function for a batch of days."""
    job = bundle.job
    return bool(job.behavior.batch_size) and has_sources(job) and not is_allowed(job, Check.BATCH_WINDOW)


def _is_undeclared(hook: HookSpec) -> bool:
    return hook.hooktype is HookType.TEARDOWN and hook.discards_steps is UNSET


def _showing[T: TaskSpec](task: T) -> T:
    if dbt_models.KEY not in task.config or dbt_models.written_mode(task):
        return task
    return replace(task, config={**task.config, dbt_models.MODE_KEY: Incremental.SHOW.value})
