"""Attempts that only wait, and lend their slots to other work meanwhile (P10, docs/design/reads.md#waiting).

An attempt asks for `LENT`, and later for `WANTED`. The planner makes that `TAKEN` before it assigns new work.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.runtable.assignment.pools import PoolCapacity
from agent.runtable.commands import SetSlot
from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Attempt, Instance, Run, Slot
from agent.runtable.table import Table

LENDERS_PER_SLOT: Final = 16  # P12: each is still a process or a container


def lenders_max(agent: Agent) -> int:
    """Return how many attempts of an agent can wait without a slot."""
    return LENDERS_PER_SLOT * max(1, agent.slots)


def set_slot(table: Table, run: Run, instance: Instance, cmd: SetSlot) -> str:
    """Change what an open attempt holds. A pod can be open after its agent was removed."""
    attempt = instance.open_attempt
    if attempt is None or attempt.number != cmd.number or attempt.agent not in table.rows.agents:
        return "stale"
    agent = table.rows.agents[attempt.agent]
    if cmd.slot is Slot.TAKEN:
        is_full = PoolCapacity(table).full(_lent(table, run, instance, attempt)) is not None
        if attempt.slot is not Slot.WANTED or is_full or table.busy(agent.id) >= agent.slots:
            return "stale"
    elif attempt.slot is Slot.TAKEN:
        if cmd.slot is Slot.WANTED:
            return "ok"
        if len(table.lenders.get(agent.id, ())) >= lenders_max(agent):
            return "too_many_waiting"
    lends_pool = cmd.lends_pool if attempt.slot is Slot.TAKEN else attempt.lends_pool and cmd.slot is not Slot.TAKEN
    table.put_slot(run, instance, cmd.slot, lends_pool=lends_pool)
    return "ok"


def returns(table: Table, now_ms: int, free: dict[str, int], capacity: PoolCapacity) -> Iterator[SetSlot]:
    """Yield a command for each attempt that can have its slot back, and take that from `free` and `capacity`."""
    for (run_id, name), attempt in table.wanting.items():
        if not free.get(attempt.agent):
            continue
        need = _lent(table, table.rows.runs[run_id], table.instance((run_id, name)), attempt)
        if capacity.full(need) is None:
            free[attempt.agent] -= 1
            capacity.take(need)
            yield SetSlot(now_ms, run_id, name, attempt.number, Slot.TAKEN)


def _lent(table: Table, run: Run, instance: Instance, attempt: Attempt) -> SchedulingKey:
    """Return the part of its need that an attempt has lent."""
    need = table.need(run, instance)._replace(step="")
    return need if attempt.lends_pool else need._replace(pools=tuple((pool, 0) for pool, _slots in need.pools))
