"""Which instances of an earlier run need not run again. These rules read no files; `inheritance.py` does that."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from agent.days.repair.reuse.job_edits import BEFORE_TASK, changed_steps
from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.instances import condition_of
from agent.jobspec.jobspec import HookSpec, HookType
from agent.jobspec.python_calls import has_sources
from agent.lineage.changes import has_data
from agent.runtable.commands import KeptInstance
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Kept,
    Run,
)
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import approvals, state_hooks
from agent.runtable.table import Table
from agent.runtable.ticks.tick_record import state_of
from agent.service.actions.retry_selection import (
    choose,
    needs_discarded_output,
    replaced_steps,
    to_retry,
)
from agent.service.jobs.code.work import Edits, as_upgraded, has_same_spec

ONCE_SUCCESSFUL: Final = frozenset({TickState.SUCCESS, TickState.MARKED_FAILED})  # of such a tick, all runs again
ONLY_WAIT: Final = frozenset({InstanceKind.SENSOR, InstanceKind.APPROVAL})


def repeats_task(
    table: Table,
    job: JobKey,
    tick_ms: int,
    run: Run | None,
    kept: Sequence[KeptInstance],
    plans: Sequence[InstancePlan] = (),
) -> bool:
    """Return whether a task or an item that has succeeded would run again, although its output still exists.

    run: None = the history lacks it. plans: the instances of the new run.
    """
    state = state_of(table, *job, tick_ms)
    if state in ONCE_SUCCESSFUL:  # it has succeeded, even if it was marked as failed since
        return True
    if run is None:
        return has_data(table, job, tick_ms, state)
    if is_discarded(run, plans):
        return False
    kept_names = {instance.name for instance in kept if instance.state is InstanceState.SUCCESS}
    return any(has_worked(task) and task.plan.name not in kept_names for task in tasks_in(run))


def is_discarded(run: Run, plans: Sequence[InstancePlan]) -> bool:
    """Return whether a teardown hook has removed output that a repair with the instances `plans` would need."""
    return needs_discarded_output(run, to_retry(run), plans)


def has_other_teardowns(old: Bundle, new: Bundle) -> bool:
    """Return whether the teardown hooks of two bundles differ in more than `discards_steps`.

    A new `discards_steps: false` then says nothing about what the earlier hooks have removed.
    """

    def teardowns(bundle: Bundle) -> list[HookSpec]:
        return [replace(hook, discards_steps=False) for hook in bundle.job.hooks if hook.hooktype is HookType.TEARDOWN]

    return teardowns(old) != teardowns(new)


def kept_instances(
    run: Run, old: Bundle, new: Bundle, plans: Sequence[InstancePlan], edits: Edits
) -> tuple[KeptInstance, ...]:
    """Return what a retry would keep of a run, as far as that is still valid for the job as it is now.

    Changed steps and the steps after them run again. If no success would be kept, nothing is.

    Args:
        run: the earlier run.
        old, new: the bundles of the earlier and the new run.
        plans: the instances of the new run.
        edits: what differs in the files of the two bundles.
    """
    old = as_upgraded(old, new)  # an upgrade of prime's own plugins is no edit
    outdated: set[str] = set()
    if old != new:
        if not _may_keep_after_edit(run, old, new, plans):
            return ()
        if new.job.steps:
            outdated = with_later(plans, changed_steps(run, old, new, edits))
        # Their conditions may read a param or a variable that has changed.
        outdated.update(one.plan.name for one in run.instances if _is_skipped_hook(one))
    kinds = {plan.name: plan.kind for plan in plans if plan.name not in outdated}
    # The new run must have an instance of the same name and kind. An item counts under the name of its task (`in_job`).
    valid = [instance for instance in run.instances if kinds.get(instance.plan.in_job) is instance.plan.kind]
    kept = _without_lone_state(run, tuple(_as_kept(run, plans, valid, outdated)))
    keeps_success = any(instance.state is InstanceState.SUCCESS for instance in kept)
    return kept if keeps_success else ()


def not_cleared(run: Run, plans: Sequence[InstancePlan], cleared: Collection[str]) -> list[KeptInstance]:
    """Return what a new run with the instances `plans` keeps of a run in which the operator has cleared some.

    An instance is kept only if the applied job has one of the same shape: the same name and kind, and with items if it
    had items. An item counts under the name of its task (`in_job`).
    """
    newly_later = with_later(plans, cleared) - set(cleared)  # they follow a cleared one only in the applied job
    shapes = {plan.name: _shape(plan) for plan in plans if plan.name not in newly_later}
    old_plans = [instance.plan for instance in run.instances]
    matching = {plan.name for plan in old_plans if shapes.get(plan.name) == _shape(plan)}
    valid = [instance for instance in run.instances if instance.plan.in_job in matching]
    return list(_as_kept(run, plans, valid, cleared))


def without_lone_approvals(plans: Sequence[InstancePlan], kept: Sequence[KeptInstance]) -> tuple[KeptInstance, ...]:
    """Return kept instances without the approvals of steps that run again, because their code may have changed."""
    kept_names = {instance.name for instance in kept}
    asking = [plan for plan in plans if plan.kind is InstanceKind.APPROVAL]
    lone = {plan.name for plan in asking if approvals.step_of(plan) not in kept_names}
    return tuple(instance for instance in kept if instance.name not in lone)


def without_changed_hooks(
    run: Run, plans: Sequence[InstancePlan], kept: Sequence[KeptInstance], changed: Collection[str]
) -> Sequence[KeptInstance]:
    """Return kept instances without the `changed` hooks and all that follows them, unless a task or step is kept.

    Rerunning a successful step could repeat its side effects. The hooks before it then stay too, and the plan warns.
    """
    if not changed or _keeps_any(kept, tasks_in(run)):
        return kept
    again = with_later(plans, changed)
    if any(plan.kind is InstanceKind.SETUP and plan.name in changed for plan in plans):  # `after` never names these
        again.update(plan.name for plan in plans if plan.kind not in (InstanceKind.SENSOR, InstanceKind.SETUP))
    others = tuple(instance for instance in kept if (instance.item_of or instance.name) not in again)
    others = _without_lone_state(run, others)
    return others if _keeps_any(others, run.instances) else ()


def _keeps_any(kept: Sequence[KeptInstance], instances: Iterable[Instance]) -> bool:
    """Return whether the successful work of one of these instances is kept."""
    kept_names = {instance.name for instance in kept if instance.state is InstanceState.SUCCESS}
    return any(has_worked(instance) and instance.plan.name in kept_names for instance in instances)


def with_later(plans: Sequence[InstancePlan], names: Collection[str]) -> set[str]:
    """Return the names of some instances, and of all that run after them. plans: in the order in which they run."""
    found = set(names)
    for plan in plans:
        if not found.isdisjoint(plan.after):
            found.add(plan.name)
    return found


def has_worked(instance: Instance) -> bool:
    """Return whether an instance has succeeded and may have written data. Sensors and approvals write none."""
    return instance.state is InstanceState.SUCCESS and instance.plan.kind not in ONLY_WAIT


def tasks_in(run: Run) -> Iterator[Instance]:
    """Yield the task of a run, or its steps, and their items. Items that were dropped from their list do not count."""
    for instance in run.instances:
        if instance.plan.kind is InstanceKind.TASK and not instance.dropped:
            yield instance


def _without_lone_state(run: Run, kept: tuple[KeptInstance, ...]) -> tuple[KeptInstance, ...]:
    """Return kept instances without the state that the run had loaded, unless other kept work has used that state.

    A cursor fails on 4 and 5 March. The repair of 4 March moves the state, so that of 5 March must load it anew.
    """
    load = state_hooks.load_of(run)
    if load is None:
        return kept
    others = tuple(instance for instance in kept if instance.name != load.plan.name)
    worked = {instance.plan.name for instance in run.instances if has_worked(instance)}
    return kept if any(instance.name in worked for instance in others) else others


def _may_keep_after_edit(run: Run, old: Bundle, new: Bundle, plans: Sequence[InstancePlan]) -> bool:
    """Return whether a new run may keep results although its job has changed.

    Results are then kept only to spare a task or step that has succeeded. It must have the same hooks before it, and
    the single task of a job must be unchanged.
    """
    if not any(has_worked(task) for task in tasks_in(run)):
        return False
    old_plans = [instance.plan for instance in run.instances]
    if _hooks_before_task(old, old_plans) != _hooks_before_task(new, plans):
        return False
    return bool(new.job.steps) or not _has_changed_task(run, old, new)


def _hooks_before_task(bundle: Bundle, plans: Sequence[InstancePlan]) -> set[tuple[str, InstanceKind, str]]:
    """Return the name, the kind and the condition of each hook that runs before the task."""
    return {
        (plan.name, plan.kind, condition_of(spec_of(bundle.job, plan.name)) if plan.conditional else "")
        for plan in plans
        if plan.kind in BEFORE_TASK
    }


def _is_skipped_hook(instance: Instance) -> bool:
    """Return whether an instance is a hook whose `when` was false."""
    return instance.skipped_by_condition and instance.plan.kind not in {InstanceKind.TASK, InstanceKind.APPROVAL}


def _has_changed_task(run: Run, old: Bundle, new: Bundle) -> bool:
    """Return whether the single task of a job would do other work with a new bundle than it did in a run.

    New files usually count as other work. But if some items of a Python function have failed, new files are taken as
    the fix for those, so that its successful items need not run again.
    """
    if old.job.steps or not has_same_spec(old, new, new.job.task.name) or old.assets != new.assets:
        return True
    has_failed_items = any(task.plan.item_of and task.state is InstanceState.FAILED for task in tasks_in(run))
    is_correction = has_failed_items and has_sources(new.job)  # only a Python function has sources
    return old.files != new.files and not is_correction


def _shape(plan: InstancePlan) -> tuple[InstanceKind, bool]:
    """Return what must be equal for an instance to take the result of another: its kind, and whether it has items."""
    has_items = plan.at_once is not None
    return plan.kind, has_items


def _as_kept(
    run: Run, plans: Sequence[InstancePlan], instances: Sequence[Instance], outdated: Collection[str]
) -> Iterator[KeptInstance]:
    """Yield how a new run with the instances `plans` takes over some instances of an earlier one.

    A finished instance keeps its result, unless it is `outdated` or a retry would repeat it. Any other item is listed
    as pending, so that the new run has the same items.
    """
    again = {*outdated, *choose(run, to_retry(run), plans).names}
    replaced = replaced_steps(run)  # failed steps for which a fallback has succeeded
    for instance in instances:
        plan = instance.plan
        is_finished = instance.state in INSTANCE_SUCCESSFUL or plan.in_job in replaced
        if instance.dropped:  # an item whose value is no longer in the list
            yield KeptInstance(plan.name, InstanceState.SKIPPED, None, plan.item_of, plan.item, dropped=True)
        elif is_finished and plan.name not in again:
            origin = instance.kept or Kept(run.id, instance.outputs)  # the run that has done the work
            yield KeptInstance(
                plan.name,
                instance.state,
                origin,
                plan.item_of,
                plan.item,
                read_index=instance.read_index,
                read_ms=instance.read_ms,
                skipped_by_condition=instance.skipped_by_condition,
            )
        elif plan.item_of:
            yield KeptInstance(plan.name, InstanceState.PENDING, None, plan.item_of, plan.item)
