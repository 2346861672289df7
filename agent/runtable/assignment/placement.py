"""The rules for which agent may run what.

The planner uses them, `apply` checks them again, and `explain` shows them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.util.user_labels import refusal_label


def takes(agent: Agent) -> bool:
    """Return whether the agent gets new work."""
    return not (agent.lost or agent.draining)


def lasts_for(agent: Agent, need: SchedulingKey) -> bool:
    """Return whether the agent stays long enough for the work. That of an ephemeral agent must be able to move."""
    if not agent.ephemeral:
        return True
    return not need.durable and (need.executor not in agent.unfenceable or need.executor in agent.adoptable)


def adopts(agent: Agent, need: SchedulingKey, engine: str) -> bool:
    """Return whether the agent can adopt the work of a lost one. Labels do not matter, as the work already runs."""
    return takes(agent) and agent.adoptable.get(need.executor) == engine and lasts_for(agent, need)


def user_refusal(agent: Agent, need: SchedulingKey) -> str:
    """Return why the agent cannot run the work as the user of its namespace, by its own report; "" = it can."""
    labels = (refusal_label(executor, need.user) for executor in (need.executor, *need.others))
    return next((agent.labels[label] for label in labels if label in agent.labels), "")


def fits(agent: Agent, need: SchedulingKey) -> bool:
    """Return whether the agent has the executors, every label, the user, enough total memory, and any workspace."""
    if 0 < agent.memory_bytes < max(need.memory_bytes, need.largest_bytes):
        return False
    if need.agent not in {"", agent.id} or any(executor not in agent.executors for executor in need.others):
        return False
    has_labels = all(agent.labels.get(label) == value for label, value in need.constraints)
    return has_labels and need.executor in agent.executors and not (need.user and user_refusal(agent, need))


def may_run(agent: Agent, need: SchedulingKey) -> bool:
    """Return whether the agent may get an instance. A draining one finishes the runs whose workspace it has."""
    if need.barred:
        return False
    return (not agent.lost if need.agent else takes(agent)) and fits(agent, need) and lasts_for(agent, need)


def able(agents: Mapping[str, Agent], need: SchedulingKey) -> Iterator[Agent]:
    """Yield those of the agents that may get an instance. With a workspace only one of them is looked at."""
    found = agents.values() if not need.agent else [agents[need.agent]] if need.agent in agents else []
    return (agent for agent in found if may_run(agent, need))
