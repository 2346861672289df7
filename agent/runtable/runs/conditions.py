"""Instances with a `when` condition, whose skips do not spread (docs/design/tasks.md#conditions).

The table never sees a condition. The worker evaluates it at the start of an attempt, and reports the reason `condition`
if it is false.
"""

from __future__ import annotations

from agent.runtable.rows.model import Instance, InstanceKind, InstancePlan, InstanceState, Run, TriggerRule


def is_undecided(instance: Instance) -> bool:
    """Return whether the worker must evaluate a condition before it starts the instance's open attempt.

    Once work has started, only a clear reopens the question. Otherwise a retry could hide half-written data as a skip.
    """
    return instance.plan.conditional and all(attempt.started_at_ms is None for attempt in instance.current)


def passes_over_skips(run: Run, plan: InstancePlan) -> bool:
    """Return whether an instance treats the conditional skips before it as successes."""
    if plan.trigger_rule is not TriggerRule.ALL_SUCCESS:
        return False
    if plan.kind is not InstanceKind.POST:
        return True
    steps = (one for one in run.instances if one.plan.kind is InstanceKind.TASK and not one.plan.item_of)
    return any(step.state is not InstanceState.SKIPPED for step in steps)


def skipped_in(run: Run) -> list[str]:
    """Return the steps and hooks that their conditions skipped, without their approvals and items."""
    skipped = (one.plan for one in run.instances if one.skipped_by_condition)
    return [plan.name for plan in skipped if not plan.is_generated and not plan.item_of]
