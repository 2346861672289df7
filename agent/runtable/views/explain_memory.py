"""Explanations of instances that wait for memory (P11)."""

from __future__ import annotations

from collections.abc import Sequence

from agent.runtable.assignment import suspects
from agent.runtable.assignment.memory import can_make_room
from agent.runtable.assignment.placement import fits
from agent.runtable.indexes.ready_queue import InstanceKey, SchedulingKey, agent_deaths
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table
from agent.runtable.views.explain_limits import HOLDERS_MAX, reservations_of, visible_name
from agent.util.sizes import memory_text
from agent.util.text import listed
from agent.util.timestamps import timestamp


def why_too_large(agents: Sequence[Agent], need: SchedulingKey) -> str:
    """Explain a need that fits none of these agents, if some of them lack only memory; "" = all lack something else."""
    without_request = need._replace(memory_bytes=0, largest_bytes=0)
    sizes = [agent.memory_bytes for agent in agents if fits(agent, without_request)]
    if not sizes:
        return ""
    who = "a step that shares its workspace" if need.largest_bytes > need.memory_bytes else "it"
    request = memory_text(max(need.memory_bytes, need.largest_bytes))
    return (
        f"{who} requests {request} of memory, but the largest suitable agent has "
        f"{memory_text(max(sizes))} (task-memory); waiting for a larger agent"
    )


def why_suspected(table: Table, agents: Sequence[Agent], need: SchedulingKey) -> str:
    """Explain why none of these agents may start an instance that keeps losing its agent; "" = one may."""
    running = suspects.Suspects(table)
    if need.suspect is None or any(running.allows(agent, need) for agent in agents):
        return ""
    cause = (
        f"its agent died during each of its last {agent_deaths(table.instance(need.suspect))} attempts, possibly "
        "because the task used too much memory; if so, set a memory limit or use a larger agent"
    )
    other = running.running_on(agents[0])
    if other is None or suspects.is_delayed(table, need):
        return f"waiting until {timestamp(suspects.rerun_ms(table, need.suspect) // 1000 * 1000)}: {cause}"
    name = visible_name(table, other, table.rows.runs[need.suspect[0]].project)
    return f"waiting for {name} on agent {agents[0].id}, which reruns such tasks one at a time: {cause}"


def why_no_memory(table: Table, agents: Sequence[Agent], need: SchedulingKey, key: InstanceKey) -> str:
    """Explain why none of these agents has memory for an instance; "" = one has."""
    if not need.memory_bytes or not all(agent.memory_bytes for agent in agents):
        return ""
    reservations = reservations_of(table)
    memory = reservations.memory
    if any(memory.has_room(agent, need) for agent in agents):
        return ""
    emptiest = max(agents, key=memory.free)
    awaited = memory.awaited_agent(need) if memory.free(emptiest) < need.memory_bytes else None
    agent = awaited or emptiest
    project = table.rows.runs[key[0]].project
    parts = [f"waiting for {memory_text(need.memory_bytes)} of memory: {_usage(table, agent, project)}"]
    if not can_make_room(table, agent, need):
        parts.append("tasks hold their memory while they wait, so it cannot start there until one of them finishes")
    elif (keeper := memory.keeper_against(agent, need)) is not None:
        name = visible_name(table, reservations.queue.head(keeper), project)
        parts.append(f"free memory is set aside for {name}, which needs {memory_text(keeper.memory_bytes)}")
    elif awaited is not None and reservations.queue.head(need) == key:
        parts.append("free memory is set aside for it")
    if len(agents) > 1:
        parts.append("no other agent has room either")
    return "; ".join(parts)


def _usage(table: Table, agent: Agent, project: str) -> str:
    """Describe an agent's reserved memory and its holders, the largest first."""
    sizes = {}
    for key in sorted(table.assigned.get(agent.id, ())):
        if size_bytes := table.instance(key).plan.memory_bytes:
            sizes[key] = size_bytes
    holders = []
    for key in sorted(sizes, key=lambda key: -sizes[key]):
        waiting = ", waiting" if key in table.lenders.get(agent.id, ()) else ""
        holders.append(f"{visible_name(table, key, project)} ({memory_text(sizes[key])}{waiting})")
    usage = f"agent {agent.id} has {memory_text(sum(sizes.values()))} of {memory_text(agent.memory_bytes)} reserved"
    return f"{usage} by {listed(holders, HOLDERS_MAX)}" if holders else usage
