"""The pool slots that open attempts take: an index of `Table` for `pools.py`."""

from __future__ import annotations

from typing import Final

from agent.runtable.indexes.ready_queue import PoolKey, SchedulingKey

REPLAY_POOL: Final = "replay"


class Taken:
    """The number of slots taken in each pool, counted from open attempts."""

    def __init__(self) -> None:
        """Create an empty index."""
        self.slots: dict[PoolKey, int] = {}
        self.replays = 0
        self.tests = 0

    def count(self, need: SchedulingKey, sign: int) -> None:
        """Count an attempt that was assigned (sign 1) or has ended (-1)."""
        for key, slots in required_slots(need):
            left = self.slots.get(key, 0) + sign * slots
            if left:
                self.slots[key] = left
            else:
                self.slots.pop(key, None)
        self.replays += sign * bool(need.replay)
        self.tests += sign * need.test


def required_slots(need: SchedulingKey) -> tuple[tuple[PoolKey, int], ...]:
    """Return the slots that an attempt takes, by pool.

    They are those of the pool that its job names, and for a replay one of its project's pool `replay`. With a
    policy it also takes one of its namespace, and with `max_active` one of its step.
    """
    own = (need.replay, REPLAY_POOL)
    pools = need.pools if not need.replay or own in dict(need.pools) else (*need.pools, (own, 1))
    pools = (*pools, (step_pool(need), 1)) if need.step else pools
    return (*pools, (team_pool(need.team), 1)) if need.team else pools


def step_pool(need: SchedulingKey) -> PoolKey:
    """Return the pool that stands for the `max_active` of a step. Its size is in each plan, and not in the table."""
    return "", need.step


def team_pool(team: str) -> PoolKey:
    """Return the pool that stands for the `slots` of a namespace (`project/namespace`). It belongs to no project."""
    return "", team
