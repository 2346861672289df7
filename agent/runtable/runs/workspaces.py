"""Workspaces: which agent has the folder of a run, and when it is lost or given up (docs/design/tasks.md)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from agent.runtable.assignment.placement import fits
from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.messages import AnyMessage, Message
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    Instance,
    InstancePlan,
    InstanceState,
    OnAgentLost,
    Reason,
    Run,
)
from agent.runtable.rows.workspace_rows import KEEP_MS, Workspace
from agent.runtable.table import Table


def planned(plans: Sequence[InstancePlan]) -> Workspace:
    """Return the workspace of a new run with these instances."""
    sharing = [plan for plan in plans if plan.sensor is None]
    labels = {label for plan in sharing for label in plan.constraints}
    executors = {plan.executor for plan in sharing}
    largest = max((plan.memory_bytes for plan in sharing), default=0)
    return Workspace(tuple(sorted(executors)), tuple(sorted(labels)), memory_bytes=largest)


def suits(agent: Agent, plans: Sequence[InstancePlan]) -> bool:
    """Return whether an agent can run all these instances."""
    workspace = planned(plans)
    need = SchedulingKey("", workspace.constraints, largest_bytes=workspace.memory_bytes)
    return all(fits(agent, need._replace(executor=executor)) for executor in workspace.executors)


def assigned(table: Table, run: Run, instance: Instance, agent: str) -> None:
    """Place the workspace on the agent of its first attempt. Its name is never used again (P3)."""
    if run.workspace is not None and not run.workspace.agent and instance.plan.needs_files:
        name = f"{run.id}-{table.rows.generation}-{table.rows.index}"
        table.put_workspace(run, replace(run.workspace, agent=agent, name=name))


def started(run: Run, instance: Instance) -> None:
    """Note that an attempt has started. From now on a missing folder is an error."""
    if run.workspace is not None and not run.workspace.used and instance.plan.needs_files:
        run.workspace = replace(run.workspace, used=True)


def give_up(table: Table, run: Run) -> None:
    """Never use the folder of a run again."""
    if run.workspace is not None and run.workspace.agent:
        table.put_workspace(run, replace(run.workspace, gone=True))


def cleared(table: Table, run: Run) -> None:
    """Let a run start over with a new folder, on any agent, if a clear has left none of its work."""
    if run.workspace is not None and not any(map(has_worked, run.instances)):
        _start_over(table, run, run.workspace)


def has_worked(instance: Instance) -> bool:
    """Return whether later instances may rely on files that this one has written."""
    return instance.plan.needs_files and not instance.dropped and bool(instance.kept or instance.current)


def completed_steps(run: Run) -> list[str]:
    """Return the instances whose files a retry keeps, and which it must therefore repeat without the workspace."""
    worked = filter(has_worked, run.instances)
    return [instance.plan.name for instance in worked if instance.state in INSTANCE_SUCCESSFUL]


def _start_over(table: Table, run: Run, workspace: Workspace) -> None:
    table.put_workspace(run, Workspace(workspace.executors, workspace.constraints, memory_bytes=workspace.memory_bytes))


def follow_agent(table: Table, run: Run) -> None:
    """Note that the agent of a workspace is lost, or has returned. A run without any result starts over elsewhere."""
    workspace = run.workspace
    if workspace is None or not workspace.agent:
        return
    away = _is_away(table, workspace)
    if away and not any(map(_has_result, filter(has_worked, run.instances))):
        _start_over(table, run, workspace)
    elif away != workspace.away:
        table.put_workspace(run, replace(workspace, away=away))


def _is_away(table: Table, workspace: Workspace) -> bool:
    agent = table.rows.agents.get(workspace.agent)
    return agent is None or agent.lost


def _has_result(instance: Instance) -> bool:
    """Return whether an instance has done more than attempts that were lost or never started, or may still do so."""
    if instance.kept or instance.open_attempt or instance.left or instance.state is InstanceState.SUCCESS:
        return True
    interrupted = {Reason.AGENT_LOST, Reason.FENCED}
    return any(attempt.started_at_ms is not None and attempt.reason not in interrupted for attempt in instance.current)


def stranded(table: Table, run: Run) -> list[Instance]:
    """Return the instances that would start next, and cannot because the workspace is lost.

    With `on_agent_lost: wait` they wait for the return of a lost agent instead, until their queue time-out.
    """
    workspace = run.workspace
    if workspace is None or not workspace.lost:
        return []
    may_return = not workspace.gone and workspace.agent in table.rows.agents
    working = {instance.plan.name for instance in run.instances if instance.runs_items}
    return [
        instance
        for instance in run.instances
        if instance.plan.needs_files and not (may_return and instance.plan.on_agent_lost is OnAgentLost.WAIT)
        if (run.id, instance.plan.name) in table.ready
        or (instance.state is InstanceState.PENDING and instance.plan.item_of in working)
    ]


def why_lost(workspace: Workspace) -> AnyMessage:
    """Return the message of an instance that fails because of a lost workspace."""
    if workspace.gone:
        return f"the workspace on {workspace.agent} is gone; `prime run retry` starts over"
    return Message.WORKSPACE_AGENT_LOST.coded(agent=workspace.agent)


def runs_on(table: Table, agent: str) -> tuple[str, ...]:
    """Return the unfinished runs whose workspace is on an agent. Cost: proportional to unfinished runs."""
    runs = table.rows.runs.values()
    return tuple(run.id for run in runs if run.workspace is not None and run.workspace.agent == agent)


def count_by_agent(table: Table) -> Counter[str]:
    """Return how many unfinished runs still need each agent for their workspace."""
    found = (run.workspace for run in table.rows.runs.values())
    return Counter(workspace.agent for workspace in found if workspace is not None and not workspace.lost)


def is_missing(table: Table, run: Run, now_ms: int) -> bool:
    """Return whether a run, ended or not, had a folder that its instances could not use now."""
    return is_unusable(table, run.workspace, run.finished_at_ms, now_ms)


def is_unusable(table: Table, workspace: Workspace | None, ended_ms: int | None, now_ms: int) -> bool:
    """Return the same as `is_missing`, from the folder and the end of a run."""
    if workspace is None or not workspace.agent:
        return False
    expired = ended_ms is not None and now_ms >= ended_ms + KEEP_MS
    if expired or workspace.gone or _is_away(table, workspace):
        return True
    return workspace.name in table.rows.agents[workspace.agent].evicted_workspaces
