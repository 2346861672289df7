"""A retry of an old tick can overwrite the data of a later one, so it needs `--older`, as a repair does."""

from __future__ import annotations

from collections.abc import Iterable

from agent.errors import Refusal
from agent.jobspec.needed_ticks import PastKind
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import InstanceKind, Run
from agent.runtable.ticks.tick_data import has_newer_data
from agent.service.actions.retry_selection import Chosen
from agent.service.actions.run_again import as_named_now, check
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog


def may_restore_old_data(kind: PastKind) -> bool:
    """Return whether a job's old tick can overwrite a later one. A job with state never runs from an old state."""
    return kind.may_replace_all and kind is not PastKind.CURSOR


async def is_older(context: Context, run: Run) -> bool:
    """Return whether repeating a run's task needs `--older`, as that of 3 March does after 4 March has run."""
    if run.origin not in TICK_ORIGINS:
        return False
    run = as_named_now(context, run)
    if not has_newer_data(context.replica.table, run.project, run.job, run.scheduled_at_ms):
        return False
    windows = await Catalog(context).windows(run.project, run.job)
    return windows is None or may_restore_old_data(windows.kind)  # nothing says that a deleted job is safe


async def retry_command(context: Context, run: Run, option: str) -> str:
    """Return the command that retries a run with an option such as `--all`, and with `--older` if it needs that."""
    return f"prime run retry {run.id} {option}{' --older' if await is_older(context, run) else ''}"


async def refuse_older(context: Context, chosen: Iterable[Chosen]) -> None:
    """Raise Refusal("older_tick") if one of these runs would repeat a task after a later tick has run."""
    for each in chosen:
        run, names = each
        repeats_task = any(one.plan.kind is InstanceKind.TASK and one.plan.name in names for one in run.instances)
        if repeats_task and await is_older(context, run):
            await check(context, each)  # `--older` would not help against these
            text = f"a later run of {run.job} has written its data, and run {run.id} might overwrite it with old data"
            hint = "pass --older to retry it anyway, or set `needs_ticks: all` if each run writes only its own window"
            raise Refusal("older_tick", text, 409, hint=hint)
