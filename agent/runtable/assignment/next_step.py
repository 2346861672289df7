"""The one assignment that needs no entry of the log: a step takes the slot of the step before it."""

from __future__ import annotations

from agent.runtable.commands import Assign, InstanceEnded
from agent.runtable.rows.model import InstanceKind
from agent.runtable.table import Table


def next_step(table: Table, ended: InstanceEnded) -> Assign | None:
    """Return the assignment of the step that the end of another has made ready, or None.

    It must be all that waits in the cluster, so that no order or share of the planner applies. `apply` checks it like
    any other assignment, and leaves a refused one to the planner.
    """
    waits_alone = len(table.ready) == 1 and not table.wanting
    if not waits_alone or table.rows.hold_ms or table.rows.pause is not None:
        return None
    ((run_id, name),) = table.ready
    run = table.rows.runs[run_id]
    if run_id != ended.run_id or run.replay or run.catching_up:
        return None
    step = table.instance((run_id, name))
    before = table.instance((run_id, ended.instance))
    follows = {step.plan.kind, before.plan.kind} == {InstanceKind.TASK} and ended.instance in step.plan.after
    is_hook_of_prime = step.plan.is_generated or before.plan.is_generated
    if step.attempts or not (follows or is_hook_of_prime):
        return None
    return Assign(ended.time_ms, run_id, name, 1, ended.agent, ended.epoch)
