"""The gone values that the ticks of a repair or backfill would read (docs/design/data.md#values).

A plan names them. With `stale` it has their producers too, which are marked as failed when it starts, if they have a
run to mark. A step whose value is gone is not kept of an earlier run.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.instances import tasks_of
from agent.lineage.job_keys import applied_job
from agent.lineage.times import Tick
from agent.rendering.task_outputs import items_of
from agent.runtable.commands import KeptInstance
from agent.runtable.rows.model import Instance, InstancePlan, InstanceState, Origin, Reason, Run, RunState
from agent.runtable.ticks.tick_runs import tick_run
from agent.runtable.views.steps import is_step, last_steps
from agent.service.context import Context
from agent.store.errors import BlobError, BlobLost
from agent.store.run_records import run_of
from agent.util.value_file import header_of
from agent.worker.start.inputs import tick_run_id
from agent.worker.start.wanted import NoInput, Wanted, wanted_by


class GoneValue(NamedTuple):
    """Why the value of a tick is gone. run: the success to mark as failed. None = the tick is simply rerun."""

    run: Run | None
    cause: str


def wanted_in(bundle: Bundle) -> dict[str, Wanted]:
    """Return what each function of a job reads, by its instance."""
    found = {}
    for name in tasks_of(bundle.job):
        with suppress(NoInput):  # its attempt reports that
            if (wanted := wanted_by(bundle.job, name)) is not None:
                found[name] = wanted
    return found


def inputs_of_others(bundle: Bundle) -> dict[str, Sequence[str]]:
    """Return the `inputs` that each task or step of a job gets, if it is not a function."""
    if not bundle.job.inputs:
        return {}
    others = set(tasks_of(bundle.job)) - wanted_in(bundle).keys()
    return dict.fromkeys(others, bundle.job.inputs)


async def cause_of(context: Context, instances: Sequence[Instance]) -> str:
    """Return why the value of one of some instances is gone; "" if none is, as far as this agent can tell."""
    headers = []
    for digest in {one.outputs for one in instances if one.outputs is not None}:
        try:
            headers.append(header_of(await context.load(digest)))
        except BlobLost:
            return "it is not stored on any agent"
        except BlobError:  # its reader waits for it
            continue
    return next(filter(None, await context.gone_values([one for one in headers if one is not None])), "")


def _with_items(run: Run, name: str) -> list[Instance]:
    step = run.instance(name)
    return [] if step is None else [step, *items_of(run.instances, name)]


async def successful_run(context: Context, project: str, job: str, tick_ms: int) -> Run | None:
    """Return the run of a tick, if it has succeeded and the history has it."""
    replica = context.replica
    if (tick_run(replica.table, project, job, tick_ms) or ("", None))[1] is not RunState.SUCCESS:
        return None
    run_id = await tick_run_id(replica, project, job, tick_ms)
    await replica.history_settled()
    if not run_id or (row := await asyncio.to_thread(replica.history.get, run_id)) is None:
        return None
    return run_of(row)


async def gone_tick(context: Context, tick: Tick, namespace: str, *, for_function: bool) -> GoneValue | None:
    """Return why a successful tick has no value for a reader in a namespace; None if it has one.

    for_function: the reader needs the value itself. Other tasks get a note instead, and need only the run's outputs.
    """
    table = context.replica.table
    if (tick_run(table, *tick) or ("", None))[1] is not RunState.SUCCESS:
        return None
    run = await successful_run(context, *tick)
    if run is None:
        job = applied_job(table, tick.key)
        may_arrive = bool(context.replica.history.missing)  # this agent's history still lacks records
        is_gone = job is not None and job.namespace == namespace and not may_arrive
        return GoneValue(None, "the run is no longer in the history") if is_gone else None
    if run.namespace != namespace:  # values pass only within a namespace
        return None
    if run.batch:
        return GoneValue(run, "a batch does not return a value per tick")
    if run.origin is Origin.EXTERNAL:
        return GoneValue(None, "the run was imported")
    last = last_steps(run)
    instances = _with_items(run, *last) if len(last) == 1 else []
    if any(map(_is_marked, instances)) and (for_function or not is_step(run, instances[0])):
        return GoneValue(None, "the run was marked as successful")
    cause = await cause_of(context, instances) if for_function else ""
    return GoneValue(run, cause) if cause else None


def _is_marked(instance: Instance) -> bool:
    return instance.state is InstanceState.SUCCESS and instance.reason is Reason.MARKED


async def gone_steps(context: Context, run: Run, bundle: Bundle, done: Collection[str]) -> dict[str, str]:
    """Return the steps in `done` whose gone value another step of a run needs, each with the cause."""
    needed = {
        name
        for reader, wanted in wanted_in(bundle).items()
        if reader not in done
        for name in (*wanted.steps, wanted.item)
        if name in done
    }
    causes = {name: await cause_of(context, _with_items(run, name)) for name in sorted(needed)}
    return {name: cause for name, cause in causes.items() if cause}


async def without_gone(
    context: Context, run: Run, bundle: Bundle, plans: Sequence[InstancePlan], kept: Sequence[KeptInstance]
) -> tuple[KeptInstance, ...]:
    """Return what a run can keep of an earlier one: not the steps whose gone value it needs, nor those after them."""
    while True:
        unfinished = {one.item_of for one in kept if one.state is InstanceState.PENDING}
        again = {*await gone_steps(context, run, bundle, {one.name for one in kept} - unfinished)}
        if not again:
            return tuple(kept) if any(one.state is InstanceState.SUCCESS for one in kept) else ()
        for plan in plans:
            again |= set() if again.isdisjoint(plan.after) else {plan.name}
        kept = [one for one in kept if (one.item_of or one.name) not in again]
