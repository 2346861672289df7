"""Placement by memory: the requests of an agent's open attempts never exceed its `task-memory`.

`apply` enforces that limit. The planner also keeps free memory for large requests, which would otherwise lose it to
smaller ones bit by bit (docs/design/reads.md#memory).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from itertools import islice
from typing import Final

from agent.runtable.assignment.fair_queue import IN_TURN_EVERY, FairQueue
from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table

LONG_MS: Final = 15 * 60_000  # a younger attempt is expected to end soon


def is_declared(table: Table) -> bool:
    """Return whether any agent sets `task-memory`."""
    return any(agent.memory_bytes for agent in table.rows.agents.values())


def free_bytes(table: Table, agent: Agent) -> float:
    """Return an agent's unreserved memory, which is infinite without `task-memory`."""
    if not agent.memory_bytes:
        return math.inf
    return max(0, agent.memory_bytes - table.memory.total[agent.id])  # the setting may have been lowered


def can_make_room(table: Table, agent: Agent, need: SchedulingKey) -> bool:
    """Return whether a request fits once the agent's working attempts have ended.

    Attempts that only wait are assumed to stay, because they may be waiting for the work that would be held back.
    """
    if not (agent.memory_bytes and need.memory_bytes):
        return True
    return need.memory_bytes <= agent.memory_bytes - table.memory.waiting.get(agent.id, 0)


class MemoryCapacity:
    """The free memory of each agent during one planner step, and the needs for which it is kept."""

    def __init__(self, table: Table, queue: FairQueue) -> None:
        """Start from the current table, which is not changed."""
        self._table = table
        self._queue = queue
        self._placements = Counter[str]()
        self._keepers: dict[str, list[SchedulingKey]] = {}
        self._kept_on: dict[SchedulingKey, list[Agent]] = {}
        self._holders: dict[str, list[tuple[int, int]]] = {}  # by agent, the time and size of each assignment

    @cached_property
    def _free(self) -> dict[str, float]:
        return {agent.id: free_bytes(self._table, agent) for agent in self._table.rows.agents.values()}

    @cached_property
    def _unkept(self) -> dict[str, float]:
        return dict(self._free)

    def is_exhausted(self, need: SchedulingKey) -> bool:
        """Return whether a request exceeds the free memory of every agent, which is cheaper than `has_room` on each."""
        return bool(need.memory_bytes) and need.memory_bytes > max(self._free.values())

    def free(self, agent: Agent) -> float:
        """Return an agent's free bytes, kept or not."""
        return self._free[agent.id]

    def keep(self, need: SchedulingKey, agents: Sequence[Agent]) -> None:
        """Keep memory for a need's next instance on the agent that is closest to fitting it.

        If long attempts are in the way there, also keep memory on an agent where they are not. Giving up the first
        agent instead could starve the instance, because the attempts on the second one may turn out to be long too.
        """
        closest = max(agents, key=lambda agent: self._unkept[agent.id])
        self._unkept[closest.id] -= need.memory_bytes
        kept_on = self._kept_on[need] = [closest]
        if self.free(closest) < need.memory_bytes:
            now_ms = self._table.rows.time_ms
            waited_ms = now_ms - self._table.instance(self._queue.head(need)).since_ms
            long_before_ms = now_ms - max(LONG_MS, waited_ms // 2)
            if not self._fits_beside(closest, need, long_before_ms):
                emptiest_first = sorted(agents, key=self.free, reverse=True)
                kept_on += islice((one for one in emptiest_first if self._fits_beside(one, need, long_before_ms)), 1)
        for agent in kept_on:
            self._keepers.setdefault(agent.id, []).append(need)

    def _fits_beside(self, agent: Agent, need: SchedulingKey, before_ms: int) -> bool:
        """Return whether a request fits beside the attempts that an agent received before a time."""
        if agent.id not in self._holders:
            instances = map(self._table.instance, self._table.assigned.get(agent.id, ()))
            self._holders[agent.id] = [(one.attempts[-1].assigned_at_ms, one.plan.memory_bytes) for one in instances]
        held_bytes = sum(size for assigned_ms, size in self._holders[agent.id] if assigned_ms < before_ms)
        return held_bytes + need.memory_bytes <= agent.memory_bytes

    def awaited_agent(self, need: SchedulingKey) -> Agent | None:
        """Return the agent that keeps memory for a need and does not have enough yet, or None."""
        kept_on = self._kept_on.get(need)
        return kept_on[0] if kept_on and self.free(kept_on[0]) < need.memory_bytes else None

    def has_room(self, agent: Agent, need: SchedulingKey) -> bool:
        """Return whether a need's next instance may take its memory on an agent now."""
        if not need.memory_bytes:
            return True
        return need.memory_bytes <= self.free(agent) and self.keeper_against(agent, need) is None

    def keeper_against(self, agent: Agent, need: SchedulingKey) -> SchedulingKey | None:
        """Return a larger request that is ahead of this one and needs the same memory, or None."""
        left_bytes = self.free(agent) - need.memory_bytes
        for keeper in self._keepers.get(agent.id, ()):
            if keeper.memory_bytes > max(need.memory_bytes, left_bytes) and self._is_ahead(agent, keeper, need):
                return keeper
        return None

    def take(self, agent: Agent, need: SchedulingKey) -> None:
        """Record that a need's next instance was assigned to an agent."""
        if need.memory_bytes:
            self._free[agent.id] -= need.memory_bytes
            self._placements[agent.id] += 1

    def release(self, need: SchedulingKey) -> None:
        """Stop keeping memory for a need until the next step."""
        for agent in self._kept_on.pop(need, ()):
            self._keepers[agent.id].remove(need)

    def _is_ahead(self, agent: Agent, keeper: SchedulingKey, need: SchedulingKey) -> bool:
        """Compare two needs by weight and then by turn. Every fourth placement on an agent ignores the weights.

        Unlike the draw in `FairQueue`, this result is not changed by work that starts elsewhere while the agent drains.
        """
        number = self._table.memory.placements[agent.id] + self._placements[agent.id] + 1
        if keeper.weight != need.weight and number % IN_TURN_EVERY:
            return keeper.weight > need.weight
        return self._queue.turn(keeper) < self._queue.turn(need)
