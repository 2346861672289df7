"""The one way to run instances of runs again. Each use case selects them (`retry_selection.py`), and calls `run_again`.

`retry --latest` creates a new run instead (`repair/retries.py`), after the same checks.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from agent.errors import Refusal
from agent.lineage.job_keys import has_entries
from agent.runtable import commands as c
from agent.runtable.handlers.operator_commands import successor
from agent.runtable.handlers.renames import may_have_old_names, with_present_names
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.audit import BY_TASK, Action, closing_actions
from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Origin, Run, RunState
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import pack_run, unpack_run
from agent.runtable.ticks.stale_ticks import read_index
from agent.runtable.ticks.tick_record import state_of
from agent.service.actions.retry_selection import Chosen, nothing_to_retry
from agent.service.auth.caller import Caller
from agent.service.context import Context, one_line, refuse_large
from agent.service.data_days import DataDayFinder, JobWindows
from agent.service.day_options import tick_option
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.tick_commands import command_for_ticks
from agent.util.wording import is_plain

Verb = Literal["retry", "clear"]
"""The operator's verb, for the audit log. A retry needs runs that have ended."""


async def run_again(
    context: Context,
    queries: Queries,
    chosen: Sequence[Chosen],
    caller: Caller,
    verb: Verb = "retry",
    *,
    alone: bool = False,
) -> int:
    """Run the chosen instances again, all or none, and return the log index. Earlier attempts are kept (P4).

    alone: the request is about one run, which may be unfinished. Raises Refusal.
    """
    command = await command_for(context, queries, chosen, caller, verb)
    if alone:
        return (await context.propose(part_of(command, chosen[0].run))).index
    refuse_large(command, "retry fewer runs at a time" if verb == "retry" else "choose a shorter period")
    return (await context.propose(command)).index


async def command_for(
    context: Context, queries: Queries, chosen: Sequence[Chosen], caller: Caller, verb: Verb = "retry"
) -> c.ClearRuns:
    """Return the command that runs the chosen instances again. Raises Refusal."""
    for each in chosen:
        await check(context, each, verb)
    _refuse_two_of_a_tick([as_named_now(context, each.run) for each in chosen if each.run.origin in TICK_ORIGINS])
    return c.ClearRuns(
        runs=tuple([c.ClearedRun(run.id, names, *await queries.record(run.id)) for run, names in chosen]),
        time_ms=context.now_ms(),
        who=caller.name,
        via=context.agent,
        what=verb,
        assume_stopped=caller.assume_stopped,
        address=caller.address,
        known=await queries.forgotten_before(each.run for each in chosen),
        why=one_line(caller.why),
    )


def _refuse_two_of_a_tick(runs: Sequence[Run]) -> None:
    """Raise Refusal("run_replaced") for the older of two runs of a tick. The table may have forgotten both."""
    newest: dict[tuple[str, str, int], str] = {}
    for run in sorted(runs, key=lambda run: run.created_at_ms, reverse=True):
        if (other := newest.setdefault((run.project, run.job, run.scheduled_at_ms), run.id)) != run.id:
            text = f"run {other} has replaced run {run.id}; omit the older run"
            raise Refusal("run_replaced", f"{text}, or run what is missing with {repair_command(run)}", 409)


def as_named_now(context: Context, run: Run) -> Run:
    """Return a run with the present names of its job and of those that it waits for. The history keeps the old ones."""
    copy = unpack_run(pack_run(run)) if run.final and may_have_old_names(context.replica.table, run) else None
    return run if copy is None else with_present_names(context.replica.table, copy)


def may_be_event(run: Run) -> bool:
    """Return whether a webhook, a task or a start time has started a run, or perhaps the run that it replaces."""
    is_indirect = run.requested_by.startswith(BY_TASK) or run.start_at_ms is not None or bool(run.repeats)
    return run.origin is Origin.EVENT or (run.origin is Origin.MANUAL and is_indirect)


def repair_command(run: Run) -> str:
    """Return the words for the repair of a run's job, for messages. Only `problems` knows the options that it needs."""
    return f"the repair that `prime problems --job {run.project}/{run.job}` prints"


async def _windows(context: Context, key: str) -> JobWindows:
    """Read the windows of a job, so that a refusal can name a day."""
    return await DataDayFinder(context, Catalog(context)).of_jobs([key])


def part_of(command: c.ClearRuns, run: Run) -> c.ClearRun:
    """Return the part of a command that is about this run."""
    cleared = next(each for each in command.runs if each.run_id == run.id)
    return c.ClearRun(
        command.time_ms,
        run.id,
        cleared.instances,
        cleared.record,
        cleared.ended_index,
        command.who,
        command.via,
        command.what,
        command.assume_stopped,
        command.address,
        command.known,
        command.why,
    )


async def check(context: Context, chosen: Chosen, verb: Verb = "retry") -> None:
    """Raise Refusal if these instances cannot run again. The run table checks the rest, when it applies the command."""
    await refuse_batched(context, chosen.run)
    if verb == "retry":
        await refuse_unfinished(context, chosen.run)
    await refuse_unchangeable(context, chosen.run)
    if not chosen.names:
        raise nothing_to_retry(f"run {chosen.run.id}")


async def refuse_batched(context: Context, run: Run) -> None:
    """Raise Refusal("in_batch") for a run that shares its execution, with the command that reruns its day."""
    if not run.batch:
        return
    key = f"{run.project}/{as_named_now(context, run).job}"
    windows = await _windows(context, key)
    tick_ms = run.scheduled_at_ms
    if run.state is RunState.SUCCESS:
        command = command_for_ticks(context.replica.table, windows, key, tick_ms, tick_ms)
    else:
        stale = " --stale" if run.rejected or read_index(run) else ""
        command = f"prime repair {tick_option(key, windows.known.get(key), tick_ms)}{stale}"
    raise Refusal("in_batch", f"run {run.id} is part of a batch and cannot rerun by itself; use `{command}`", 409)


async def refuse_unfinished(context: Context, run: Run) -> None:
    """Raise Refusal("run_not_final") for a run that has not ended."""
    if not run.final:
        text = f"run {run.id} has not finished: {run.state}; cancel it first, or wait"
        if run.waits_for_time or has_entries(context.replica.table, (run.project, run.job)):  # no repair runs it
            raise Refusal("run_not_final", text, 409)
        if run.only_waits and run.origin in TICK_ORIGINS:
            key = f"{run.project}/{run.job}"
            windows = await _windows(context, key)
            option = tick_option(key, windows.known.get(key), run.scheduled_at_ms)
            text += f", or switch it to the job's current version with `prime repair {option}`"
        else:
            text += f"; {repair_command(run)} runs what is missing"
        raise Refusal("run_not_final", text, 409)


async def refuse_unchangeable(context: Context, run: Run) -> None:
    """Raise Refusal("external", "run_replaced") for a run that no operator may change."""
    run = as_named_now(context, run)
    if run.origin is Origin.EXTERNAL:
        text = f"run {run.id} was imported from another scheduler; run it again there and import the new result"
        key = f"{run.project}/{run.job}"
        windows = await _windows(context, key)
        command = command_for_ticks(context.replica.table, windows, key, run.scheduled_at_ms, run.scheduled_at_ms)
        raise Refusal("external", f"{text}, or run it here with `{command}`", 409)
    newest = successor(context.replica.table, run)
    if newest is not None:
        text = f"run {newest} has replaced run {run.id}, whose spec may be outdated; use the newer run"
        raise Refusal("run_replaced", f"{text}, or {repair_command(run)} for what is still missing", 409)
    if run.origin not in TICK_ORIGINS and _is_replaced(context, run):
        text = f"`--latest` has replaced run {run.id}, so it can no longer be retried, cleared or marked"
        hint = f"use the newer run, which `prime run list --job {run.job}` shows"
        raise Refusal("run_replaced", text, 409, hint=hint)
    state = state_of(context.replica.table, run.project, run.job, run.scheduled_at_ms)
    if run.origin in TICK_ORIGINS and run.state in RUN_UNSUCCESSFUL and state is TickState.SUCCESS:
        subject = "the work" if is_plain() else "the tick"
        text = f"{subject} of run {run.id} has since succeeded, in a run that is no longer on record"
        advice = "use `prime backfill --again` to rerun it, or `prime repair` to run what is missing"
        raise Refusal("run_replaced", f"{text}; {advice}", 409)


def _is_replaced(context: Context, run: Run) -> bool:
    """Return whether another run has taken a run's place. A failed event's audit log outlasts its row in the table."""
    row = context.replica.table.rows.finished.get(run.id)
    return (row is not None and row.replaced) or Action.EVENT_REPEATED in closing_actions(run.audit)


def refuse_unproven(run: Run, caller: Caller) -> None:
    """Raise Refusal("not_proven_stopped") if work of a run may continue, unless the caller says that it has ended."""
    if not caller.assume_stopped and any(instance.unproven for instance in run.instances):
        text = f"run {run.id} may still be running on a lost agent; if it has stopped, confirm that"
        raise Refusal("not_proven_stopped", f"{text} with `--assume-stopped`", 409)
