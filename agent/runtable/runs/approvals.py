"""The generated instance that asks for the approval of a step, and what it guards (docs/design/tasks.md#approval)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from agent.runtable.rows.messages import AnyMessage, Message
from agent.runtable.rows.model import (
    GENERATED,
    Instance,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Reason,
    Run,
    TriggerRule,
)
from agent.runtable.rows.question_rows import RUN_BYTES_MAX, Question
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import changed_at
from prime._contract import APPROVAL_OF

TOO_LARGE: Final = f"the questions and answers of a run can have at most {RUN_BYTES_MAX} bytes; use shorter texts"
_EARLY: Final = frozenset({TriggerRule.ALWAYS, TriggerRule.ONE_DONE, TriggerRule.ONE_FAILED, TriggerRule.ONE_SUCCESS})


def before(plans: Iterable[InstancePlan], steps: Collection[str]) -> tuple[InstancePlan, ...]:
    """Return the instances of a run with an approval before each of these steps. It takes the step's place."""
    found: list[InstancePlan] = []
    for plan in plans:
        if plan.name not in steps:
            found.append(plan)
            continue
        approval = InstancePlan(
            APPROVAL_OF + plan.name,
            InstanceKind.APPROVAL,
            GENERATED,
            plan.after,
            plan.executor,
            on_agent_lost=plan.on_agent_lost,  # a restore that fails the step closes its question too
            constraints=plan.constraints,
            trigger_rule=plan.trigger_rule,
            priority_weight=plan.priority_weight,
            latest_only=plan.latest_only,
            decides=plan.decides,
            conditional=plan.conditional,
        )
        found += (
            approval,
            replace(plan, after=(approval.name,), trigger_rule=TriggerRule.ALL_SUCCESS, conditional=False),
        )
    return tuple(found)


def step_of(approval: InstancePlan) -> str:
    """Return the name of the step that an approval guards."""
    return approval.name.removeprefix(APPROVAL_OF)


def of_run(run: Run) -> dict[str, Instance]:
    """Return the approvals of a run by the names of their steps."""
    return {step_of(one.plan): one for one in run.instances if one.plan.kind is InstanceKind.APPROVAL}


def is_missing(instance: Instance) -> bool:
    """Return whether an instance is an approval that nobody has given. A mark gives it no outputs."""
    return instance.plan.kind is InstanceKind.APPROVAL and instance.outputs is None


def new_input(table: Table, run: Run, approval: Instance) -> str:
    """Return an awaited job whose data has changed, or was marked as failed, since an approval asked; "" = none.

    A dependency that lets the run begin before its ticks have ended does not count.
    """
    gates = (gate.plan for gate in run.gates if gate.plan.rule not in _EARLY)
    changed = (one for one in gates if changed_at(table, (one.project, one.job), one.ticks_ms) > approval.read_index)
    return next((gate.job for gate in changed), "")


def unfinished_before(run: Run, instance: Instance) -> list[str]:
    """Return the work that an approval or a condition awaits although the steps in between ended, as after a clear."""
    if instance.plan.kind is not InstanceKind.APPROVAL and not instance.plan.conditional:
        return []
    direct = set(instance.plan.after)
    earlier = set[str]()
    for one in reversed(run.instances):
        is_before = one.plan.name in direct or one.plan.name in earlier
        if is_before and one.final:
            earlier.update(one.plan.after)
    return [one.plan.name for one in run.instances if one.plan.name in earlier and not one.final]


def end_without(
    table: Table, run: Run, instance: Instance, by_name: Mapping[str, Instance]
) -> tuple[InstanceState, Reason | None, AnyMessage] | None:
    """Return the end of an approval whose step has its result already, or of a step without a valid approval."""
    plan = instance.plan
    step = by_name.get(step_of(plan)) if plan.kind is InstanceKind.APPROVAL else None
    if step is not None and step.final:
        return InstanceState.SKIPPED, None, Message.APPROVAL_NOT_NEEDED.coded()
    approval = by_name.get(APPROVAL_OF + plan.name)
    if approval is None or approval.plan.kind is not InstanceKind.APPROVAL:
        return None
    if approval.skipped_by_condition:
        return InstanceState.SKIPPED, Reason.CONDITION, approval.message
    if is_missing(approval):
        return InstanceState.UPSTREAM_FAILED, None, Message.NOT_APPROVED.coded()
    if job := new_input(table, run, approval):
        return InstanceState.UPSTREAM_FAILED, None, Message.APPROVAL_OUTDATED.coded(job=job)
    return None


def keep(run: Run, instance: Instance, question: Question) -> bool:
    """Give an instance its question. Return False, and change nothing, if the run has no room for it (P12)."""
    others = (one.question.size for one in run.instances if one.question is not None and one is not instance)
    if sum(others) + question.size > RUN_BYTES_MAX:
        return False
    instance.question = question
    return True
