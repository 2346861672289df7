"""A retry of an old tick can overwrite the data of a later one, so it needs `--older`, as a repair does.

So does the run of a file that only its watcher can see, once a later version has arrived under the same path.
"""

from __future__ import annotations

from collections.abc import Iterable

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.file_patterns import event_path, is_remote
from agent.jobspec.jobspec import EVENT
from agent.jobspec.needed_ticks import PastKind
from agent.jobspec.param_filters import FILE_PATH, ParamFilter
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import InstanceKind, Origin, Run
from agent.runtable.ticks.tick_data import has_newer_data
from agent.service.actions.retry_selection import Chosen
from agent.service.actions.run_again import Verb, as_named_now, check
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.store.history.history import RunFilter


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


def hidden_path(run: Run, bundle: Bundle) -> str:
    """Return the path of a run's file if only its watcher can see that file, or else ""."""
    path = event_path(bundle.job, bundle.params)
    return path if is_remote(path) or any(one.plan.executor == "kubernetes" for one in run.instances) else ""


async def _later_delivery(queries: Queries, run: Run) -> Run | None:
    """Return the run of a later version of a run's file, unless the run's agent compares that file by itself."""
    if run.origin is not Origin.EVENT:
        return None
    bundle = await queries.bundle(run)
    path = hidden_path(run, bundle)
    if not path:
        return None

    async def of_other_versions(runs: list[Run]) -> list[Run]:
        found = []
        for one in runs:
            if not one.repeats and _arrival(one) > _arrival(run):
                other = await queries.bundle(one)
                if event_path(other.job, other.params) == path and other.params[EVENT] != bundle.params[EVENT]:
                    found.append(one)
        return found

    since = RunFilter(project=run.project, job=run.job, origin=Origin.EVENT.value, since_ms=run.scheduled_at_ms)
    page = await queries.page(since, 1, only=of_other_versions, params=[ParamFilter(FILE_PATH, path)])
    return next(iter(page.runs), None)


def _arrival(run: Run) -> tuple[int, int]:
    return run.scheduled_at_ms, run.created_at_ms


async def why_older(context: Context, queries: Queries, chosen: Chosen) -> Refusal | None:
    """Return why running some instances again needs `--older`, or None."""
    run, names = chosen
    if not any(one.plan.kind is InstanceKind.TASK and one.plan.name in names for one in run.instances):
        return None
    if await is_older(context, run):
        text = f"a later run of {run.job} has written its data, and run {run.id} might overwrite it with old data"
        hint = "pass --older to rerun it anyway, or set `needs_ticks: all` if each run writes only its own window"
        return Refusal("older_tick", text, 409, hint=hint)
    if later := await _later_delivery(queries, as_named_now(context, run)):
        text = f"the file of run {run.id} has been replaced, and run {later.id} is for the new version"
        return Refusal("older_file", text, 409, hint="dismiss this run, or pass --older if it has its own copy")
    return None


async def refuse_older(context: Context, queries: Queries, chosen: Iterable[Chosen], verb: Verb = "retry") -> None:
    """Raise Refusal("older_tick", "older_file") if one of these runs would repeat a task after a later one."""
    for each in chosen:
        if refusal := await why_older(context, queries, each):
            await check(context, each, verb)  # `--older` would not help against these
            raise refusal
