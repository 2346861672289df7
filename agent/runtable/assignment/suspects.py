"""Instances that may be killing their agents, for example by exhausting its memory (docs/design/reads.md#suspects).

Such a *suspect* waits before each further attempt, and an agent runs only one at a time, so that the innocent ones get
through. Only the planner applies these rules. It derives them from the attempts, and stores nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.runtable.indexes.ready_queue import SUSPECT_DEATHS, InstanceKey, SchedulingKey, agent_deaths
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table

FIRST_DELAY_MS: Final = 60_000  # it doubles with each further death
DELAY_MAX_MS: Final = 3_600_000


def rerun_ms(table: Table, key: InstanceKey) -> int:
    """Return when the delay of a waiting suspect ends."""
    instance = table.instance(key)
    return instance.since_ms + min(FIRST_DELAY_MS << (agent_deaths(instance) - SUSPECT_DEATHS), DELAY_MAX_MS)


def is_delayed(table: Table, need: SchedulingKey) -> bool:
    """Return whether a need is that of a suspect whose delay has not ended."""
    return need.suspect is not None and rerun_ms(table, need.suspect) > table.rows.time_ms


def delay_ends_ms(table: Table) -> Iterator[int]:
    """Yield the end of each delay that is not over yet."""
    for need in table.waiting.needs:
        if need.suspect is not None and is_delayed(table, need):
            yield rerun_ms(table, need.suspect)


class Suspects:
    """The suspect that each agent is running, during one planner step."""

    def __init__(self, table: Table) -> None:
        """Start from the current table, which is not changed."""
        self._table = table
        self._by_agent: dict[str, InstanceKey | None] = {}

    def allows(self, agent: Agent, need: SchedulingKey) -> bool:
        """Return whether a need's next instance may start on an agent now."""
        return need.suspect is None or not (is_delayed(self._table, need) or self.running_on(agent))

    def running_on(self, agent: Agent) -> InstanceKey | None:
        """Return an agent's suspect. One that has lent its slot does not count, as it may be waiting for another."""
        if agent.id not in self._by_agent:
            table = self._table
            working = table.assigned.get(agent.id, set()) - table.lenders.get(agent.id, set())
            suspects = (key for key in working if agent_deaths(table.instance(key)) >= SUSPECT_DEATHS)
            self._by_agent[agent.id] = min(suspects, default=None)
        return self._by_agent[agent.id]

    def take(self, agent: Agent, need: SchedulingKey) -> None:
        """Record that a need's next instance was assigned to an agent."""
        if need.suspect is not None:
            self._by_agent[agent.id] = need.suspect
