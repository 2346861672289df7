"""Statistics of the table, for metrics and the list of limits. They are computed on request.

Some need a look at every unfinished run, so `apply` and the planner do not use them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from agent.runtable.assignment import memory, suspects
from agent.runtable.assignment.placement import able, fits, lasts_for, takes
from agent.runtable.assignment.pools import ALL_REPLAYS, PoolCapacity, is_held_by_policy, slots_of
from agent.runtable.assignment.reservations import Reservations
from agent.runtable.indexes.pool_index import required_slots, team_pool
from agent.runtable.indexes.ready_queue import PoolKey, SchedulingKey
from agent.runtable.rows.access_rows import OTHERS as OTHER_NAMESPACES
from agent.runtable.rows.model import InstanceState, Run, RunState
from agent.runtable.table import Table
from agent.runtable.views.run_progress import Progress, progress_of

POOLS_MAX: Final = 100  # reported separately; the others are summed up
OTHERS: Final[PoolKey] = ("", "")


def used(table: Table) -> dict[str, int]:
    """Return what `Limits` bounds, under the same names. Limits of time and share have no count."""
    rows = table.rows
    return {
        "runs_max": len(rows.runs),
        "bytes_max": table.bytes_used,
        "finished_max": len(rows.finished) - len(rows.spared),
        "agents_max": len(rows.agents),
        "removed_max": len(rows.removed),
        "requests_max": len(rows.requests),
        "held_max": table.concurrency.longest(),
    }


class Tally:
    """Counts unfinished runs and their instances, a part at a time, because there may be many.

    Attributes:
        runs, instances: by state.
        asking: instances that are waiting for approval. `instances` lacks them, because they wait for no retry.
        blocked: instances whose last attempt could not start, because something that it needs is missing.
        waiting: runs that have not begun: held (*place*), or with closed *gates*.
        late: runs that could have started long ago (`run_progress.py`).
    """

    def __init__(self, now_ms: int = 0) -> None:
        """Start with zero. now_ms: the time at which a run is late."""
        self._now_ms = now_ms
        self.late = self.blocked = self.asking = 0
        self.runs: dict[str, int] = {RunState.QUEUED: 0, RunState.RUNNING: 0}
        self.instances: dict[str, int] = dict.fromkeys(InstanceState, 0)
        self.waiting = {"place": 0, "gates": 0}

    def count(self, runs: Iterable[Run]) -> None:
        """Count runs, without those that have ended meanwhile."""
        for run in runs:
            if run.final:
                continue
            self.runs[run.state] += 1
            self.late += progress_of(run, self._now_ms) is Progress.LATE
            for instance in run.instances:
                asks = instance.asks
                self.instances[instance.state] += not asks
                self.asking += asks
                self.blocked += instance.blocked
            if not run.begun and not run.is_passenger:
                self.waiting["place" if run.held else "gates"] += 1


def agents(table: Table) -> Mapping[str, int]:
    """Return the number of agents that are *alive*, *draining* and *lost*."""
    found = {"alive": 0, "draining": 0, "lost": 0}
    for agent in table.rows.agents.values():
        found["lost" if agent.lost else "draining" if agent.draining else "alive"] += 1
    return found


def instances_ready(table: Table) -> Mapping[str, int]:
    """Return how many instances could start, by what they wait for.

    *agent*: an available one with their executor and labels. *pool*: room in a pool. *replays*: the share of all slots
    for replays. *slot*: a free slot of an agent. *policy*, if there is one: its permission, or a namespace's slot.
    *memory*, if an agent declares it: enough free memory on an agent with a free slot.
    """
    reservations = Reservations(table)
    found = {"slot": 0, "pool": 0, "replays": 0, "agent": 0}
    if table.rows.access.namespaces is not None:
        found["policy"] = 0
    if memory.is_declared(table):
        found["memory"] = 0
    for need, queues in table.waiting.needs.items():
        found[_waits_for(table, reservations, need)] += sum(len(queue.keys) for queue in queues.values())
    return found


def ephemeral_demand(table: Table) -> tuple[int, int]:
    """Return how many instances further ephemeral agents would start now, and how many run on those that stay.

    A further agent is assumed to be like one of the present ones. If there is none, it is assumed to have no labels
    and no `task-memory`, so that a group can scale up from zero.
    """
    agents = [agent for agent in table.rows.agents.values() if agent.ephemeral]
    capacity = PoolCapacity(table)
    ready = 0
    for need, queues in table.waiting.needs.items():
        if need.barred or suspects.is_delayed(table, need):
            continue
        suits = any(fits(agent, need) and lasts_for(agent, need) for agent in agents)
        if suits or not (agents or need.durable or need.constraints):
            for _ in range(sum(len(queue.keys) for queue in queues.values())):
                if capacity.full(need) is not None:
                    break
                capacity.take(need)
                ready += 1
    return ready, sum(table.busy(agent.id) for agent in agents if takes(agent))


def _waits_for(table: Table, reservations: Reservations, need: SchedulingKey) -> str:
    if is_held_by_policy(table, need):
        return "policy"
    if next(able(table.rows.agents, need), None) is None:
        return "agent"
    kept = reservations.against(need)
    pool = reservations.capacity.full(need) or (kept.pool if kept is not None else None)
    if pool is not None:
        return "replays" if pool == ALL_REPLAYS else "pool"
    return "memory" if need.memory_bytes and _lacks_memory(table, reservations, need) else "slot"


def _lacks_memory(table: Table, reservations: Reservations, need: SchedulingKey) -> bool:
    with_slot = [agent for agent in able(table.rows.agents, need) if table.busy(agent.id) < agent.slots]
    return bool(with_slot) and not any(reservations.memory.has_room(agent, need) for agent in with_slot)


def longest_wait_ms(table: Table, now_ms: int) -> int:
    """Return how long the longest waiting instance has waited for a slot; 0 = none waits."""
    for key in table.ready:
        return max(0, now_ms - table.instance(key).since_ms)
    return 0


def pools(table: Table) -> dict[PoolKey, tuple[int, int]]:
    """Return (slots, taken) of each pool by name. Pools above `POOLS_MAX` are summed up as `OTHERS`."""
    taken = table.taken.slots
    found = dict[PoolKey, tuple[int, int]]()
    sizes = {
        (project, name): slots for project, row in table.rows.projects.items() for name, slots in row.slots.items()
    }
    for number, key in enumerate(sorted(sizes)):
        shown = key if number < POOLS_MAX else OTHERS
        slots, in_use = found.get(shown, (0, 0))
        found[shown] = slots + sizes[key], in_use + taken.get(key, 0)
    return found


def waiting_for_pools(table: Table) -> Counter[PoolKey]:
    """Return how many instances that could start need slots of each pool. Some of them may wait for other things."""
    found = Counter[PoolKey]()
    for need, queues in table.waiting.needs.items():
        count = sum(len(queue.keys) for queue in queues.values())
        for key, _slots in required_slots(need):
            if key in dict(need.pools) or slots_of(table, key) is not None:  # not every project has a pool for replays
                found[key] += count
    return found


class NamespaceUse(NamedTuple):
    """What a namespace uses: slots, instances that could start, and unfinished runs."""

    taken: int
    waiting: int
    unfinished: int


def namespaces(table: Table) -> dict[str, NamespaceUse]:
    """Return the use of each namespace that the access file names or that has runs, by `project/namespace`."""
    listed = table.rows.access.namespaces
    if listed is None:
        return {}
    waiting = Counter[str]()
    for need, queues in table.waiting.needs.items():
        waiting[need.team] += sum(len(queue.keys) for queue in queues.values())
    return {
        team: NamespaceUse(table.taken.slots.get(team_pool(team), 0), waiting[team], table.unfinished[team])
        for team in sorted({*listed, *table.unfinished} - {OTHER_NAMESPACES})
    }
