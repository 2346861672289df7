"""What a new run takes from the run that it replaces, in a repair or after `run clear --latest`."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import INSTANCE_FINAL, INSTANCE_SUCCESSFUL, Instance, InstanceState, Reason, Run
from agent.runtable.rows.workspace_rows import Workspace
from agent.runtable.runs import items
from agent.runtable.table import Table


def inherit(run: Run, kept: Sequence[c.KeptInstance], workspace: Workspace | None) -> bool:
    """Give a new run the results and the workspace of an earlier one. Return whether they fit it."""
    if run.workspace is not None and workspace is not None:
        own = run.workspace
        needs = {"executors": own.executors, "constraints": own.constraints, "memory_bytes": own.memory_bytes}
        run.workspace = replace(workspace, **needs)
    for each in kept:
        instance = run.instance(each.item_of or each.name)
        if instance is None or instance.plan.item_of:
            return False
        results = INSTANCE_SUCCESSFUL if instance.plan.decides else INSTANCE_FINAL  # a fallback may have replaced it
        if each.state not in results and each.state is not InstanceState.PENDING:
            return False
        if each.item_of:
            task = instance
            place = max(n for n, i in enumerate(run.instances) if i.plan.in_job == each.item_of)
            instance = Instance(items.plan_of(task, each.name, each.item), since_ms=task.since_ms, dropped=each.dropped)
            run.instances.insert(place + 1, instance)
            task.items = (task.items or 0) + (not each.dropped)
            task.relist = not task.final
        instance.state = each.state
        instance.reason = Reason.CONDITION if each.skipped_by_condition else None
        instance.kept = each.kept
        instance.read_index = each.read_index
        instance.read_ms = each.read_ms
        instance.message = f"kept from run {each.kept.run_id}" if each.kept is not None and instance.final else ""
    return len({instance.plan.name for instance in run.instances}) == len(run.instances)


def start_over_unless_next(table: Table, run: Run) -> None:
    """Let a new run continue no unfinished work if another run of its job can come first, and overwrite that (P13)."""
    key = run.project, run.job
    if run.behind or table.concurrency.active(key) or table.concurrency.held(key):
        for instance in run.instances:
            if not instance.final:
                instance.kept = None
                instance.read_index = 0
