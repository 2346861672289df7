"""The memory that open attempts have reserved: an index of `Table` for `assignment/memory.py`."""

from __future__ import annotations

from collections import Counter

from agent.runtable.rows.model import Attempt, Slot


class ReservedMemory:
    """The memory requests of open attempts, by agent. Agents without `task-memory` count too, as they may set it later.

    Attributes:
        total: the reserved bytes.
        waiting: the part of `total` held by attempts that have lent their slots. Their processes stay in memory.
        placements: how many attempts with a request the agent has received. Replicas may differ, so only the planner
            uses it.
    """

    def __init__(self) -> None:
        """Create an empty index."""
        self.total = Counter[str]()
        self.waiting = Counter[str]()
        self.placements = Counter[str]()

    def count(self, attempt: Attempt, size_bytes: int) -> None:
        """Add an attempt's request, or remove it if the size is negative."""
        self.total[attempt.agent] += size_bytes
        if attempt.slot is not Slot.TAKEN:
            self.waiting[attempt.agent] += size_bytes
        elif size_bytes > 0:
            self.placements[attempt.agent] += 1

    def forget(self, agent: str) -> None:
        """Drop the counters of a removed agent, unless it still has open attempts (P12)."""
        if not self.total[agent]:
            del self.total[agent], self.waiting[agent], self.placements[agent]
