"""The steps of a run, as far as its record says."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable.rows.model import Instance, InstanceKind, InstancePlan, Run
from agent.runtable.runs import approvals


def is_step(run: Run, instance: Instance) -> bool:
    """Return whether an instance is a step or its item. A lone step with its plugin's name counts as a task."""
    tasks = {one.plan.in_job for one in run.instances if one.plan.kind is InstanceKind.TASK}
    return instance.plan.kind is InstanceKind.TASK and tasks != {instance.plan.plugin}


def written_steps(run: Run) -> dict[str, InstancePlan]:
    """Return the task or the steps by name, each with the `after` and the rule that its approval has taken over."""
    plans = (one.plan for one in run.instances if one.plan.kind is InstanceKind.TASK and not one.plan.item_of)
    steps = {plan.name: plan for plan in plans}
    for name, approval in approvals.of_run(run).items():
        steps[name] = replace(steps[name], after=approval.plan.after, trigger_rule=approval.plan.trigger_rule)
    return steps


def last_steps(run: Run) -> set[str]:
    """Return the steps that no other step waits for. If there is just one, it has the value of the run."""
    steps = written_steps(run)
    return steps.keys() - {name for step in steps.values() for name in step.after}
