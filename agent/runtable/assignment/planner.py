"""The planner: what the leader proposes next, derived from the table alone, `(table, now) -> commands`.

The work is proportional to what changed. Due deadlines come from the top of a heap. Waiting instances are taken in turn
until the slots or the step are full. Instances that need the same kind of agent or the same pool are skipped together
if none is free. A step looks at every agent and at most every kind of need, but never at every instance, run or job.

Work that another agent can adopt is assigned first, and then attempts get back the slots that they have lent. Free
pool slots and memory are kept for the instance whose turn it is (`reservations.py`).
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Container, Iterable, Iterator
from itertools import chain, islice
from typing import Final

from agent.runtable.assignment import lent_slots, suspects
from agent.runtable.assignment.placement import able, adopts, lasts_for
from agent.runtable.assignment.reservations import Reservations
from agent.runtable.codec import AnyCommand
from agent.runtable.commands import Adopt, AdvanceTime, Assign, SetSlot
from agent.runtable.indexes.ready_queue import InstanceKey, SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.table import Table

ASSIGN_MAX: Final = 256  # per step, to keep it short


def plan(table: Table, now_ms: int, silent: Container[int] = frozenset(), led_ms: float = math.inf) -> list[AnyCommand]:
    """Return the commands to propose at `now_ms`.

    Proposing them twice is harmless: the second time they change nothing.

    Args:
        table: the run table.
        now_ms: the leader's clock.
        silent: nodes of agents that the leader does not hear from. They get no work, as it would wait for them.
        led_ms: how long this leader has led (`TableImage.hold_ms`).
    """
    commands: list[AnyCommand] = []
    due_ms = next_deadline_ms(table)
    if due_ms is not None and due_ms <= now_ms:
        commands.append(AdvanceTime(now_ms))
    if led_ms >= table.rows.hold_ms:
        proposals: Iterator[AnyCommand] = chain(_adoptions(table, now_ms, silent), _assignments(table, now_ms, silent))
        commands += islice(proposals, ASSIGN_MAX - len(commands))
    return commands


def next_deadline_ms(table: Table) -> int | None:
    """Return when `plan` has work even if nothing is applied: the only timer for everything that waits (P10)."""
    deadlines = (table.due_ms(), *suspects.delay_ends_ms(table))
    return min((due_ms for due_ms in deadlines if due_ms is not None), default=None)


def _adoptions(table: Table, now_ms: int, silent: Container[int]) -> Iterator[Adopt]:
    """Yield an adoption for each orphaned attempt, by the agent with the most room.

    The work already runs, and not on the host of an agent, so it does not wait for a slot. It only takes one from later
    work.
    """
    reachable = [agent for agent in table.rows.agents.values() if agent.node not in silent]
    load = {agent.id: table.busy(agent.id) - agent.slots for agent in reachable}
    for (executor, engine), keys in table.orphans.items():
        candidates = [agent for agent in reachable if adopts(agent, SchedulingKey(executor), engine)]
        if not candidates:
            continue
        for run_id, name in keys:
            instance = table.instance((run_id, name))
            need = table.need(table.rows.runs[run_id], instance)
            lasting = (agent for agent in candidates if lasts_for(agent, need))
            agent = min(lasting, key=lambda agent: load[agent.id], default=None)
            if agent is None:
                continue
            load[agent.id] += 1
            attempt = instance.attempts[-1]
            yield Adopt(now_ms, run_id, name, attempt.number, attempt.agent, attempt.epoch, agent.id, agent.epoch)


def _assignments(table: Table, now_ms: int, silent: Container[int]) -> Iterator[Assign | SetSlot]:
    """Yield assignments in fair order until slots or pools are full.

    Only needs that fit an agent with a free slot count.
    """
    free = _free_slots(table, silent)
    if not free or not (table.waiting.needs or table.wanting):
        return
    agents = {name: table.rows.agents[name] for name in free}
    reservations = Reservations(table, silent)
    yield from lent_slots.returns(table, now_ms, free, reservations.capacity)
    queue = reservations.queue
    memory = reservations.memory
    candidates: dict[SchedulingKey, list[Agent]] = {}
    placed: dict[str, Agent] = {}  # by run, where this step has put its workspace
    while any(free.values()) and (entry := queue.next()) is not None:
        need, key = entry
        if need not in candidates:  # its namespace has its first turn
            for other in table.waiting.teams[need.team].needs:
                candidates[other] = [] if memory.is_exhausted(other) else list(able(agents, other))
                if not candidates[other] or not _has_room(reservations, other):
                    queue.drop(other)
            continue
        roomy = (agent for agent in candidates[need] if reservations.admits(agent, need))
        agent = _choose(table, roomy, free, key) if _has_room(reservations, need) else None
        if agent is None:  # the instances behind it need the same
            queue.drop(need)
            continue
        if _places_workspace(table, key):
            agent = placed.setdefault(key[0], agent)
        if not free[agent.id] or not reservations.admits(agent, need):
            reservations.skip(need)
            continue
        free[agent.id] -= 1
        reservations.take(need, agent)
        yield _assign(table, now_ms, key, agent)


def _places_workspace(table: Table, key: InstanceKey) -> bool:
    """Return whether the assignment of an instance decides which agent gets the workspace of its run."""
    run = table.rows.runs[key[0]]
    return run.workspace is not None and not run.workspace.agent and table.instance(key).plan.needs_files


def _has_room(reservations: Reservations, need: SchedulingKey) -> bool:
    return reservations.capacity.full(need) is None and reservations.against(need) is None


def _assign(table: Table, now_ms: int, key: InstanceKey, agent: Agent) -> Assign:
    return Assign(now_ms, *key, table.instance(key).number + 1, agent.id, agent.epoch)


def _free_slots(table: Table, silent: Container[int]) -> dict[str, int]:
    """Return the free slots by agent, for agents that have some and can be reached."""
    free = {}
    for agent in table.rows.agents.values():
        count = agent.slots - table.busy(agent.id)
        if count > 0 and not agent.lost and agent.node not in silent:
            free[agent.id] = count
    return free


def _choose(table: Table, candidates: Iterable[Agent], free: dict[str, int], key: InstanceKey) -> Agent | None:
    """Return the agent for the next attempt of an instance, or None if all are full.

    An agent that has not tried it comes first, then the one whose attempt was longest ago: the failure may be due to
    that host. Among these the one with the most free slots is chosen, and among equals the instance's name decides,
    which spreads the instances.
    """
    usable = [agent for agent in candidates if free[agent.id]]
    if not usable:
        return None
    instance = table.instance(key)
    if instance.attempts:
        tried = {attempt.agent: attempt.number for attempt in instance.attempts}
        first = min(tried.get(agent.id, 0) for agent in usable)
        usable = [agent for agent in usable if tried.get(agent.id, 0) == first]
    most = max(free[agent.id] for agent in usable)
    equal = [agent for agent in usable if free[agent.id] == most]
    return equal[zlib.crc32("/".join(key).encode()) % len(equal)]
