"""The two generated hooks of a job with state: their plans, and when they let work begin and the state move."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from agent.runtable.rows.messages import Message, MessageCode
from agent.runtable.rows.model import (
    GENERATED,
    INSTANCE_UNSUCCESSFUL,
    SIDE_KINDS,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Run,
    TriggerRule,
)
from agent.runtable.rows.state_rows import NO_STATE, Shelf, StoredState, shelf_key
from agent.runtable.table import Table
from prime._contract import STATE_LOAD, STATE_SAVE


def around(plans: Sequence[InstancePlan]) -> tuple[InstancePlan, ...]:
    """Return the instances of a run with both hooks. Any agent that can run its first task can run them."""
    task = next(plan for plan in plans if plan.kind is InstanceKind.TASK)
    work = [plan for plan in plans if plan.sensor is None and plan.kind not in SIDE_KINDS]
    load = InstancePlan(STATE_LOAD, InstanceKind.SETUP, GENERATED, (), task.executor)
    load = replace(load, constraints=task.constraints, priority_weight=task.priority_weight)
    after = tuple(plan.name for plan in work)
    save = replace(load, name=STATE_SAVE, kind=InstanceKind.POST, after=after, trigger_rule=TriggerRule.NONE_FAILED)
    sensors = (plan for plan in plans if plan.sensor is not None)
    return (*sensors, load, *work, save, *(plan for plan in plans if plan.kind in SIDE_KINDS))


def is_save(plan: InstancePlan) -> bool:
    """Return whether an instance is the hook that saves the state."""
    return plan.name == STATE_SAVE and plan.is_generated


def load_of(run: Run) -> Instance | None:
    """Return the hook that loads the state of a run; None = its job has none."""
    first = next((instance for instance in run.instances if instance.plan.sensor is None), None)
    return first if first is not None and first.plan.name == STATE_LOAD and first.plan.is_generated else None


def stored_for(table: Table, run: Run) -> StoredState | None:
    """Return the state of a run's job. None: the run's namespace has no such job, so another team may have the name."""
    is_applied = table.has_job(run.project, run.namespace, run.job)
    return table.rows.states.get(f"{run.project}/{run.job}", NO_STATE) if is_applied else None


def shelf_for(table: Table, run: Run, shelf: Shelf) -> str | None:
    """Return the key of a shelf that a run uses, or None if its owner has been deleted."""
    has_owner = stored_for(table, run) is not None if shelf is Shelf.JOB else run.project in table.rows.projects
    return shelf_key(shelf, run.project, run.namespace, run.job) if has_owner else None


def held_back(run: Run, instance: Instance) -> InstanceState | None:
    """Return the state of an instance that cannot begin without the loaded state, whatever its trigger rule."""
    load = load_of(run)
    if load is None or load is instance or load.state is InstanceState.SUCCESS:
        return None
    if not load.final:
        return InstanceState.PENDING
    return None if instance.plan.kind in SIDE_KINDS else InstanceState.UPSTREAM_FAILED


def why_unsaved(run: Run) -> MessageCode | None:
    """Return why the state stays although the work of a run has ended, and does not fail it; None = it is saved."""
    tasks = [one for one in run.instances if one.plan.kind is InstanceKind.TASK and not one.plan.item_of]
    for task in tasks:
        if task.state in INSTANCE_UNSUCCESSFUL and not task.plan.allow_failure:
            return Message.UNSAVED_AFTER_FAILURE.coded(task=task.plan.name)
    results = [task for task in tasks if task.plan.is_result] or tasks
    if all(task.state is InstanceState.SKIPPED and not _had_no_items(task) for task in results):
        return Message.UNSAVED_AFTER_SKIP.coded(task=results[-1].plan.name)
    return None


def _had_no_items(task: Instance) -> bool:
    return task.items == 0 and not task.relist
