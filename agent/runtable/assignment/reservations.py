"""The free pool slots and memory that are kept for the instance whose turn it is (docs/design/reads.md#waiting).

Without this, small instances take each slot as it becomes free, and one that needs several never finds enough.

Each pool has its own turn, in the order of `fair_queue.py` among the instances that need the pool. Work outside the
pool therefore cannot change it, and it stays with one instance while the pool drains. Others may take only the slots
that this instance does not need. An instance has no turn while more free slots of the pool would not let it start: the
pool is too small, no available agent fits, or another limit is reached. Nor has it a turn while the agent with
its workspace is full.

A replay or a test needs a slot of its share at the same time. It keeps that too, if it also has the turn in the share.
No reservation holds that instance back, so two instances never wait for each other.

An instance that no pool holds back also keeps memory on one agent (`memory.py`). While that agent drains, the instance
keeps a slot of its share and of its namespace, because it would lose the memory whenever one of those filled up.

Nothing is stored, and `apply` does not check reservations. The cost grows with the kinds of needs only.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from functools import cached_property
from typing import NamedTuple

from agent.runtable.assignment.fair_queue import FairQueue
from agent.runtable.assignment.memory import MemoryCapacity, can_make_room, is_declared
from agent.runtable.assignment.placement import able
from agent.runtable.assignment.pools import PoolCapacity, limits_of, share_of, slots_of
from agent.runtable.assignment.suspects import Suspects
from agent.runtable.indexes.ready_queue import InstanceKey, PoolKey, SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table


class Reservation(NamedTuple):
    """Slots that are kept for an instance. pool: may also be `ALL_REPLAYS` or `ALL_TESTS`."""

    pool: PoolKey
    slots: int
    instance: InstanceKey


class Reservations:
    """The reservations of a table, while a step of the planner assigns instances.

    Attributes:
        queue: the instances that still wait.
        capacity: the free slots, kept or not.
        suspects: the instances that may be killing their agents. One that is held back keeps nothing.
    """

    def __init__(self, table: Table, silent: Container[int] = frozenset()) -> None:
        """Start from the current table, which is not changed. silent: nodes of agents that get no work."""
        self.queue = FairQueue(table)
        self.capacity = PoolCapacity(table)
        self.suspects = Suspects(table)
        self._table = table
        self._silent = silent
        self._possible: dict[SchedulingKey, bool] = {}
        self._turns: dict[PoolKey, SchedulingKey | None] = {}

    @cached_property
    def _needs(self) -> dict[PoolKey, list[SchedulingKey]]:
        """The waiting needs of each pool and share."""
        needs: dict[PoolKey, list[SchedulingKey]] = {}
        for need in self._table.waiting.needs:
            for key in limits_of(need):
                needs.setdefault(key, []).append(need)
        return needs

    @cached_property
    def memory(self) -> MemoryCapacity:
        """The agents' free memory, kept for the needs that lack nothing else."""
        memory = MemoryCapacity(self._table, self.queue)
        suitable: dict[SchedulingKey, list[Agent]] = {}  # many needs share the same agents
        for need in self._memory_keepers:
            kind = need._replace(memory_bytes=0, weight=0, pools=(), step="", step_max=0)
            if kind not in suitable:
                suitable[kind] = list(self._agents_for(kind))
            memory.keep(need, [agent for agent in suitable[kind] if can_make_room(self._table, agent, need)])
        return memory

    @cached_property
    def _memory_keepers(self) -> list[SchedulingKey]:
        """The needs that keep memory, in turn."""
        needs = [need for need in self._table.waiting.needs if need.memory_bytes]
        if not needs or not is_declared(self._table):
            return []
        possible = (need for need in needs if self.capacity.full(need) is None and self._is_possible(need))
        return sorted((need for need in possible if self._kept_for_pool(need) is None), key=self.queue.turn)

    @cached_property
    def _awaiting_memory(self) -> dict[PoolKey, SchedulingKey]:
        """For each share and namespace, the first need that waits for an agent to drain."""
        first: dict[PoolKey, SchedulingKey] = {}
        for need in filter(self.memory.awaited_agent, self._memory_keepers):
            for key in limits_of(need).keys() - dict(need.pools).keys():
                first.setdefault(key, need)
        return first

    def against(self, need: SchedulingKey) -> Reservation | None:
        """Return the reservation that leaves too few slots for the next instance of a need, or None."""
        return self._kept_for_pool(need) or self._kept_for_memory(need)

    def _kept_for_memory(self, need: SchedulingKey) -> Reservation | None:
        """Return the slot that an earlier instance keeps while it waits for memory, if this need would take it."""
        for key, slots in limits_of(need).items():
            keeper = self._awaiting_memory.get(key)
            if keeper is None or self.memory.awaited_agent(keeper) is None:
                continue
            if self.capacity.free(key) <= slots and self.queue.turn(keeper) < self.queue.turn(need):
                return Reservation(key, 1, self.queue.head(keeper))
        return None

    def _kept_for_pool(self, need: SchedulingKey) -> Reservation | None:
        """Return the slots that an instance keeps because it has the turn in a pool, if this need would take them."""
        share = share_of(need)
        if share is None and not need.pools:
            return None
        first = self._turn_in_share(share) if share is not None else None
        if first == need:
            return None
        for key, slots in limits_of(need).items():
            for keeper in (self._turn_in_pool(key), first):
                kept = 0 if keeper is None or keeper == need else limits_of(keeper).get(key, 0)
                if keeper is not None and kept and self.capacity.free(key) < kept + slots:
                    return Reservation(key, kept, self.queue.head(keeper))
        return None

    def has_turn(self, need: SchedulingKey) -> bool:
        """Return whether slots of the pool that a need names are kept for its next instance."""
        return any(self._turn_in_pool(key) == need for key, _slots in need.pools)

    def admits(self, agent: Agent, need: SchedulingKey) -> bool:
        """Return whether an agent with a free slot may get the next instance of a need."""
        return self.memory.has_room(agent, need) and self.suspects.allows(agent, need)

    def take(self, need: SchedulingKey, agent: Agent) -> None:
        """Record that the next instance of a need was assigned."""
        self.memory.take(agent, need)
        self.suspects.take(agent, need)
        self.capacity.take(need)
        self.skip(need)

    def skip(self, need: SchedulingKey) -> None:
        """Go on to the instance behind the next one of a need."""
        self.memory.release(need)
        self.queue.served(need)
        for key in limits_of(need):
            self._turns.pop(key, None)

    def _turn_in_pool(self, key: PoolKey) -> SchedulingKey | None:
        """Return the need that keeps slots of a pool which its job names, or None."""
        if not key[0] or slots_of(self._table, key) is None:
            return None
        if key not in self._turns:
            first = self.queue.first_of(need for need in self._needs[key] if self._lacks_only(need, key))
            self._turns[key] = first if first is not None and key in dict(first.pools) else None
        return self._turns[key]

    def _turn_in_share(self, key: PoolKey) -> SchedulingKey | None:
        """Return the need that keeps a slot of a share because it keeps slots of its pool, or None."""
        if key not in self._turns:
            near = (need for need in self._needs[key] if self.has_turn(need) or self._lacks_only(need, key))
            first = self.queue.first_of(near)
            self._turns[key] = first if first is not None and self.has_turn(first) else None
        return self._turns[key]

    def _lacks_only(self, need: SchedulingKey, key: PoolKey) -> bool:
        """Return whether enough free slots of one pool and a slot of an agent would let a need start."""
        others = (self.capacity.free(other) >= slots for other, slots in limits_of(need).items() if other != key)
        return all(others) and not self.capacity.is_step_full(need) and self._is_possible(need)

    def _is_possible(self, need: SchedulingKey) -> bool:
        """Return whether a need could start if nothing else ran, or with a workspace if its pools were free."""
        if need not in self._possible:
            placed = any(self._agents_for(need))
            self._possible[need] = placed and all(
                slots <= (slots_of(self._table, key) or 0) for key, slots in need.pools
            )
        return self._possible[need]

    def _agents_for(self, need: SchedulingKey) -> Iterator[Agent]:
        """Yield the agents that are worth waiting for. One with the need's workspace must have a free slot."""
        busy = self._table.busy(need.agent)
        for agent in able(self._table.rows.agents, need):
            is_available = agent.node not in self._silent and agent.slots > busy
            if is_available and can_make_room(self._table, agent, need) and self.suspects.allows(agent, need):
                yield agent
