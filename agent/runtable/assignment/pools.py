"""The limits of pools, which are slots of a project that its instances share, and of replays.

An attempt takes its plan's `pool_slots` from its assignment until its end is known, unless it lends them
(`lent_slots.py`). The planner, `apply` and `explain` all use this check. The project's current slots count. If they are
reduced, running attempts continue, and no new one starts until it fits.

An instance that names an unknown pool waits, as with a pool without slots. A limit that silently limits nothing is
worse than one that waits and gives the reason.

All replays together take at most a part of all slots (`Limits.replay_percent`), and take slots of their project's pool
`replay` if it exists. So other runs always find slots. Replays have queues of their own and get their turns.

The `slots` in the policy of a namespace are one more pool, of which each of its attempts takes a slot. So is the
`max_active` of a step, whose slot an attempt never lends.
"""

from __future__ import annotations

import math
from typing import Final

from agent.runtable.assignment.placement import takes
from agent.runtable.indexes.pool_index import Taken, required_slots, step_pool, team_pool
from agent.runtable.indexes.ready_queue import PoolKey, SchedulingKey
from agent.runtable.table import Table

TEST_PERCENT: Final = 25  # the share of all slots that tests may take
ALL_TESTS: Final[PoolKey] = ("", "test")  # returned by `PoolCapacity.full` if all tests together have their share
ALL_REPLAYS: Final[PoolKey] = ("", "")  # returned by `PoolCapacity.full` if all replays together have their share


class PoolCapacity:
    """The free slots of a table's pools, minus those that are being assigned."""

    def __init__(self, table: Table) -> None:
        """Start from the current table, which is not changed."""
        self._table = table
        self._assigned = Taken()
        self._replays_max: int | None = None

    def full(self, need: SchedulingKey) -> PoolKey | None:
        """Return the first pool without room for this need, `ALL_REPLAYS` or `ALL_TESTS`; None = it can be assigned."""
        if self.is_step_full(need):
            return step_pool(need)
        named = dict(need.pools)
        for key, slots in required_slots(need):
            if not slots and key in named:  # an attempt that has kept this pool while it waited
                continue
            most = slots_of(self._table, key)
            if most is None and key in named:
                return key
            if most is not None and self._taken(key) + slots > most:
                return key
        if need.replay and self.free(ALL_REPLAYS) < 1:
            return ALL_REPLAYS
        if need.test and self.free(ALL_TESTS) < 1:
            return ALL_TESTS
        return None

    def is_step_full(self, need: SchedulingKey) -> bool:
        """Return whether a step has as many open attempts as its `max_active` allows."""
        return bool(need.step) and self._taken(step_pool(need)) >= need.step_max

    def free(self, key: PoolKey) -> float:
        """Return the free slots of a pool, `ALL_REPLAYS` or `ALL_TESTS`. An unknown pool has no limit here."""
        if key == ALL_REPLAYS:
            return self._most_replays() - self._table.taken.replays - self._assigned.replays
        if key == ALL_TESTS:
            return tests_max(self._table) - self._table.taken.tests - self._assigned.tests
        most = slots_of(self._table, key)
        return math.inf if most is None else most - self._taken(key)

    def take(self, need: SchedulingKey) -> None:
        """Take the slots for this need."""
        self._assigned.count(need, 1)

    def _taken(self, key: PoolKey) -> int:
        return self._table.taken.slots.get(key, 0) + self._assigned.slots.get(key, 0)

    def _most_replays(self) -> int:
        if self._replays_max is None:
            self._replays_max = replays_max(self._table)
        return self._replays_max


def share_of(need: SchedulingKey) -> PoolKey | None:
    """Return the share of all slots that a need counts towards, or None."""
    return ALL_REPLAYS if need.replay else ALL_TESTS if need.test else None


def limits_of(need: SchedulingKey) -> dict[PoolKey, int]:
    """Return the slots that an attempt takes of each pool and share."""
    share = share_of(need)
    return dict(required_slots(need)) | ({share: 1} if share is not None else {})


def slots_of(table: Table, key: PoolKey) -> int | None:
    """Return the slots of a pool, or None if the project has no pool of that name."""
    project, name = key
    if not project:
        project, slash, namespace = name.partition("/")
        policy = table.rows.access.policy(project, namespace) if slash else None
        return None if policy is None else policy.slots
    row = table.rows.projects.get(project)
    if row is None:
        return None
    size = row.sizes.get(name)
    return row.pools.get(name) if size is None else size.slots


def is_held_by_policy(table: Table, need: SchedulingKey) -> bool:
    """Return whether the policy bars a need, or its namespace has no free slot."""
    return bool(need.barred) or (bool(need.team) and PoolCapacity(table).free(team_pool(need.team)) < 1)


def replays_max(table: Table) -> int:
    """Return how many slots replays may take: their share of the slots of available agents, and at least one (P1)."""
    return _share(table, table.rows.limits.replay_percent)


def tests_max(table: Table) -> int:
    """Return how many slots tests may take: their share of the slots of available agents, and at least one (P1)."""
    return _share(table, TEST_PERCENT)


def _share(table: Table, percent: int) -> int:
    slots = sum(agent.slots for agent in table.rows.agents.values() if takes(agent))
    return max(1, slots * percent // 100)
