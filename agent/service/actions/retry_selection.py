"""Selects the instances of a run that are run again."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import (
    INSTANCE_UNSUCCESSFUL,
    SIDE_KINDS,
    FinishedRow,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Past,
    Run,
    TriggerRule,
)
from agent.runtable.rows.workspace_rows import KEEP_MS
from agent.runtable.runs import approvals, sensors, state_hooks, workspaces
from agent.runtable.table import Table
from agent.runtable.ticks.tick_runs import counting_run
from agent.runtable.views.steps import written_steps
from agent.service.context import Context
from agent.util.text import listed
from agent.util.wording import worded
from prime._dag_contract import SETS

LATER_MAX: Final = 200  # runs that one retry brings back besides its own (P12)
NAMES_SHOWN: Final = 20  # instances in one message


class Chosen(NamedTuple):
    """A run, and the names of its instances that run again."""

    run: Run
    names: tuple[str, ...]


def choose(run: Run, selected: Collection[str], applied: Sequence[InstancePlan] = ()) -> Chosen:
    """Return these instances with their companions, none if none is selected. Discarded steps are companions too.

    applied: see `teardowns_run`.
    """
    if needs_discarded_output(run, selected, applied):
        selected = [instance.plan.name for instance in _current(run) if instance.final]
    return Chosen(run, with_companions(run, selected) if selected else ())


def for_retry(context: Context, run: Run, *, only_failed: bool = True) -> Chosen:
    """Return what a retry of a run repeats."""
    selected = _with_outdated(context.replica.table, run, to_retry(run, only_failed=only_failed))
    return _without_workspace(run, selected) if lacks_workspace(context, run) else choose(run, selected)


def for_clear(
    context: Context,
    run: Run,
    names: Collection[str],
    *,
    downstream: bool,
    only_failed: bool,
    is_replaced: bool = False,
) -> Chosen:
    """Return what a clear of a run repeats, see `to_clear`. Raises Refusal("unknown_instance", "workspace_lost").

    is_replaced: a new run takes its place, so the applied job decides whether a teardown has discarded the steps.
    """
    selected = to_clear(run, names, downstream=downstream, only_failed=only_failed)
    selected = _with_outdated(context.replica.table, run, selected)
    if not lacks_workspace(context, run):
        return Chosen(run, with_companions(run, selected)) if is_replaced and selected else choose(run, selected)
    chosen = _without_workspace(run, selected)
    added = set(chosen.names) - set(choose(run, selected).names)
    done = (i.plan.name for i in run.instances if i.plan.kind is InstanceKind.TASK and i.state is InstanceState.SUCCESS)
    if repeated := [name for name in done if name in added]:
        text = f"the workspace of run {run.id} is gone, so {listed(repeated, NAMES_SHOWN)} would have to rerun too"
        advice = worded("clear the whole run, or use `prime repair` for missing ticks")
        raise Refusal("workspace_lost", f"{text}; {advice}", 409)
    return chosen


def teardowns_run(run: Run, applied: Sequence[InstancePlan] = ()) -> list[InstancePlan]:
    """Return the teardown hooks that started in a run. Even a failed one may have removed files.

    applied: the instances of the applied job, so that a `discards_steps` that was set after the run counts.
    """
    declared = {plan.name: plan for plan in applied if plan.discards_steps is not None}
    teardowns = (one for one in run.instances if one.plan.kind is InstanceKind.TEARDOWN)
    started = (one.plan for one in teardowns if one.current and not one.skipped_by_condition)
    return [declared.get(plan.name, plan) for plan in started]


def needs_output(run: Run, selected: Collection[str]) -> bool:
    """Return whether any of these instances may read the output of an earlier step."""
    readers = (one.plan for one in run.instances if one.plan.needs_files and one.plan.kind is not InstanceKind.SETUP)
    return any(plan.name in selected for plan in readers)


def needs_discarded_output(run: Run, selected: Collection[str], applied: Sequence[InstancePlan] = ()) -> bool:
    """Return whether all steps must rerun with these instances, because a teardown may have removed their output."""
    keeps_output = any(name not in selected for name in producers(run))
    return keeps_output and has_discarded(run, applied) and needs_output(run, selected)


def has_discarded(run: Run, applied: Sequence[InstancePlan] = ()) -> bool:
    """Return whether a teardown hook has run that may remove the steps' output."""
    return any(hook.discards_steps for hook in teardowns_run(run, applied))


def producers(run: Run) -> list[str]:
    """Return the pre hooks, steps and items that have succeeded, and whose output later ones may read."""
    done = (one.plan for one in _current(run) if one.state is InstanceState.SUCCESS)
    return [plan.name for plan in done if plan.kind in (InstanceKind.PRE, InstanceKind.TASK) and plan.needs_files]


def lacks_workspace(context: Context, run: Run) -> bool:
    """Return whether the files that the instances of a run have shared are gone."""
    table = context.replica.table
    now_ms = context.now_ms()
    return workspaces.is_missing(table, run, now_ms) or (run.final and _has_expired_unused(table, run, now_ms))


def _has_expired_unused(table: Table, run: Run, now_ms: int) -> bool:
    """Return whether a run has never opened an inherited folder, whose time therefore counts from an earlier run."""
    kept = {one.kept.run_id for one in run.instances if one.kept is not None}
    attempts = (attempt for one in run.instances if one.plan.needs_files for attempt in one.attempts)
    if run.workspace is None or not (run.workspace.agent and kept) or any(one.started_at_ms for one in attempts):
        return False
    ends = (row.finished_at_ms for row in map(table.rows.finished.get, kept) if row is not None)
    return now_ms >= max(ends, default=0) + KEEP_MS


def _without_workspace(run: Run, selected: Collection[str]) -> Chosen:
    """Return what runs again if the workspace is gone: every instance, unless the selected ones do not need it."""
    selected = _with_approvals(run, selected)
    if any(i.plan.needs_files for i in run.instances if i.plan.name in selected):
        return choose(run, [i.plan.name for i in _current(run) if i.final])
    setups = {i.plan.name for i in run.instances if i.plan.needs_files}
    return Chosen(run, tuple(name for name in choose(run, selected).names if name not in setups))


def to_retry(run: Run, *, only_failed: bool = True) -> list[str]:
    """Return the instances that a retry runs again, none if all succeeded.

    They include instances that were skipped because of a failed one, and no step that a fallback has replaced.
    """
    replaced = replaced_steps(run)
    failed = (i for i in _current(run) if i.state in INSTANCE_UNSUCCESSFUL and i.plan.in_job not in replaced)
    selected = [i.plan.name for i in (failed if only_failed else _current(run))]
    skipped = {i.plan.name for i in _current(run) if i.state is InstanceState.SKIPPED}
    unmet = sensors.verdict(run) is not InstanceState.SUCCESS
    if run.shut_by is not None or unmet:  # a dependency skipped them all, not their own trigger rules
        return [*selected, *(name for name in skipped if name not in selected)]
    return [*selected, *(name for name in with_downstream(run, selected) if name in skipped)]


def replaced_steps(run: Run) -> set[str]:
    """Return the failed steps with `decides: false` in whose place a `one_success` step has taken another one.

    No step would wait for them, so another try would write the fallback's data a second time, beside its reader.
    """
    steps = {i.plan.name: i for i in run.instances if i.plan.kind is InstanceKind.TASK and not i.plan.item_of}
    done = {name for name, step in steps.items() if step.state is InstanceState.SUCCESS}
    replaced: set[str] = set()
    bypassed: set[str] = set()
    needed: set[str] = set()
    for name, plan in reversed(written_steps(run).items()):  # each before those that it waits for
        has_failed = steps[name].state in {InstanceState.FAILED, InstanceState.UPSTREAM_FAILED}
        if has_failed and not plan.decides and name in bypassed - needed:
            replaced.add(name)
        if name in replaced or (plan.trigger_rule is TriggerRule.ONE_SUCCESS and done.intersection(plan.after)):
            bypassed.update(plan.after)
        elif name not in done:
            needed.update(plan.after)
    return replaced | {approval.plan.name for step, approval in approvals.of_run(run).items() if step in replaced}


def to_clear(run: Run, names: Collection[str], *, downstream: bool, only_failed: bool) -> list[str]:
    """Return the instances that a clear runs again, none if it wants failed ones only and none has failed.

    Args:
        run: the run.
        names: of instances. Default: all.
        downstream: also the instances that come after them.
        only_failed: of these, only those that failed, were cancelled, or did not start because of that.
    """
    existing = [instance.plan.name for instance in _current(run)]
    for name in names:
        if name not in existing:
            missing = f"has no instance {name!r}" if run.instance(name) is None else f"no longer includes item {name!r}"
            raise Refusal("unknown_instance", f"run {run.id} {missing}; it has {listed(existing, NAMES_SHOWN)}", 404)
    selected = with_items(run, names) if names else existing
    if downstream:
        selected = with_downstream(run, selected)
    if only_failed:
        failed = {instance.plan.name for instance in run.instances if instance.state in INSTANCE_UNSUCCESSFUL}
        selected = [name for name in existing if name in failed.intersection(selected)]
    return selected


def _current(run: Run) -> list[Instance]:
    """Return the instances of a run without the items whose values are no longer in their list."""
    return [instance for instance in run.instances if not instance.dropped]


def with_items(run: Run, names: Collection[str]) -> list[str]:
    """Return these instances, each task with all its items."""
    items = [instance.plan.name for instance in _current(run) if instance.plan.item_of in names]
    return list(dict.fromkeys((*names, *items)))


def _with_tasks(run: Run, names: Collection[str]) -> set[str]:
    """Return these instances, each item with its task if that has ended: it waits for the item again."""
    tasks = {instance.plan.item_of for instance in run.instances if instance.plan.name in names}
    return {*names, *(task.plan.name for task in run.instances if task.plan.name in tasks and task.final)}


def with_downstream(run: Run, names: Collection[str]) -> list[str]:
    """Return these instances and all that come after them."""
    selected = _with_tasks(run, names)
    later: set[str] = set()
    first = {i.plan.kind for i in run.instances if i.plan.name in selected} & {InstanceKind.SENSOR, InstanceKind.SETUP}
    for instance in run.instances:  # in order: each after those that it waits for
        plan = instance.plan
        after_first = plan.kind is not InstanceKind.SENSOR and first - {plan.kind}  # `after` does not name these
        if not plan.item_of and (after_first or selected.intersection(plan.after)):
            selected.add(plan.name)
            later.add(plan.name)
    return list(selected.union(with_items(run, later)))


def with_companions(run: Run, selected: Collection[str]) -> tuple[str, ...]:
    """Return these instances and the hooks that must be cleared with them, in the run's order.

    Fail hooks and teardowns are always included, because it is decided again whether they run. Setup hooks are included
    if a teardown has already undone them. Airflow does the same. The task of a DAG takes along the step that passes
    on its updates of assets.

    In a job with state, all later instances are included, or the state would move past work that was never done. The
    state is loaded again only together with all work.
    """
    if (load := state_hooks.load_of(run)) is not None:
        work = [i.plan.name for i in _current(run) if i.plan.sensor is None] if load.plan.name in selected else []
        selected = with_downstream(run, [*selected, *work])
    selected = _with_approvals(run, _with_conditional_skips(run, selected))
    torn_down = any(i.plan.kind is InstanceKind.TEARDOWN and i.final for i in run.instances)
    kinds = {*SIDE_KINDS, *({InstanceKind.SETUP} if torn_down else ())}
    hooks = [i.plan.name for i in run.instances if i.plan.kind in kinds and i.final and i is not load]
    chosen = {*_with_tasks(run, selected), *hooks}
    sets = (i for i in run.instances if i.final and i.plan.name.endswith(SETS))
    chosen.update([i.plan.name for i in sets if i.plan.name.removesuffix(SETS) in chosen])
    return tuple(i.plan.name for i in run.instances if i.plan.name in chosen)


def _with_conditional_skips(run: Run, selected: Collection[str]) -> Collection[str]:
    """Return these instances with the later ones whose `when` was false, because it may be true this time."""
    skipped = {one.plan.name for one in run.instances if one.skipped_by_condition}
    if not skipped:
        return selected
    return {*selected, *skipped.intersection(with_downstream(run, selected))}


def _with_approvals(run: Run, selected: Collection[str]) -> Collection[str]:
    """Return these instances with the approvals that must ask again, and with the steps of those.

    An approval asks again if an instance before it runs again, or if its step does and has no decision left. A
    successful step is not repeated for the retry of a failure before it.
    """
    if not (found := approvals.of_run(run)):
        return selected
    by_name = {one.plan.name: one for one in run.instances}
    chosen = set(selected)
    done = {name for name in chosen if by_name[name].state is InstanceState.SUCCESS}
    later = set(with_downstream(run, chosen))
    after_done = chosen.union(with_downstream(run, done))
    steps = _with_tasks(run, chosen)
    repeated = {by_name[name].plan.in_job for name in done}
    for step, approval in found.items():
        is_reached = approval.plan.name in (after_done if by_name[step].state is InstanceState.SUCCESS else later)
        is_spent = step in repeated or not _serves_retry(approval, by_name[step])
        if is_reached or (step in steps and is_spent):
            chosen |= {approval.plan.name, *([step] if step in steps else with_items(run, [step]))}
    return chosen


def _serves_retry(approval: Instance, step: Instance) -> bool:
    """Return whether a step was approved in this run, and has not completed the approved work."""
    is_given = approval.kept is None and not approvals.is_missing(approval)
    return is_given and step.state in {InstanceState.FAILED, InstanceState.CANCELLED}


def _with_outdated(table: Table, run: Run, selected: Collection[str]) -> list[str]:
    """Return these instances with the approvals of their steps that were given for other data of an upstream job."""
    steps = _with_tasks(run, selected)
    found = (approval for step, approval in approvals.of_run(run).items() if step in steps)
    return [*selected, *(approval.plan.name for approval in found if approvals.new_input(table, run, approval))]


def held_up_by(table: Table, run: Run) -> list[str]:
    """Return the runs of later ticks that ended only because this one had not succeeded, oldest first.

    There may be more than LATER_MAX of them.
    """
    job = (run.project, run.job)
    found = list[str]()
    tick_ms = table.past.after(job, run.scheduled_at_ms) if run.origin in TICK_ORIGINS else None
    while tick_ms is not None and len(found) < LATER_MAX:
        newest = counting_run(table, *job, tick_ms)
        if newest is None or not isinstance(newest[1], FinishedRow) or newest[1].past is not Past.WAITED:
            break
        found.append(newest[0])
        tick_ms = table.past.after(job, tick_ms)
    return found


def nothing_to_retry(subject: str) -> Refusal:
    """Return the refusal of a retry without anything to do. what: the run or pipeline."""
    advice = worded("use --all to rerun it, or `prime repair` for missing ticks")
    text = f"everything in {subject} has succeeded; {advice}"
    return Refusal("nothing_to_retry", text, 409)
