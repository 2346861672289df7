"""The rules for which agent may run what.

The planner uses them, `apply` checks them again, and `explain` shows them.
"""

from __future__ import annotations

from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.rows.agent_rows import Agent


def takes(agent: Agent) -> bool:
    """Return whether the agent gets any work at all."""
    return not (agent.lost or agent.draining)


def adopts(agent: Agent, executor: str, engine: str) -> bool:
    """Return whether the agent can adopt the work of a lost one. Labels do not matter, as the work already runs."""
    return takes(agent) and agent.adoptable.get(executor) == engine


def fits(agent: Agent, need: SchedulingKey) -> bool:
    """Return whether the agent has the executor and every label."""
    has_labels = all(agent.labels.get(label) == value for label, value in need.constraints)
    return has_labels and need.executor in agent.executors
