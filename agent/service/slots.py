"""The use cases of an attempt that only waits: it lends its slot, and takes it back (P10)."""

from __future__ import annotations

import asyncio

from agent.errors import Refusal
from agent.runtable.assignment.lent_slots import lenders_max
from agent.runtable.commands import SetSlot
from agent.runtable.rows.model import Attempt, Run, Slot
from agent.service.context import Context, SuppressRefusal
from agent.util.clock import loop_time
from agent.util.ids import AttemptKey


async def lend(context: Context, key: AttemptKey, *, deferred: bool) -> None:
    """Free the slot of an attempt, and its pool too if it is deferred.

    Raises Refusal: "too_many_waiting", or "draining" for a deferred one, which can wait on another agent.
    """
    _run, attempt = open_attempt(context, key)
    agent = context.replica.table.rows.agents[attempt.agent]
    if deferred and agent.draining:
        raise Refusal("draining", f"the agent {agent.id} is being drained", 409)
    if attempt.slot is Slot.LENT:
        return
    with SuppressRefusal("too_many_waiting"):
        await context.propose(SetSlot(context.now_ms(), *key, Slot.LENT, lends_pool=deferred))
        return
    limit = f"{lenders_max(agent)} tasks already wait on the agent {agent.id}, which is its limit"
    raise Refusal("too_many_waiting", f"{limit}; wait for many runs in one task, or set at_once", 409)


async def take_back(context: Context, key: AttemptKey, timeout_s: float) -> bool:
    """Ask for the slot of an attempt. Return whether it has it within the time. Raises Refusal."""
    until_s = loop_time() + timeout_s
    while (slot := open_attempt(context, key)[1].slot) is not Slot.TAKEN and loop_time() < until_s:
        if slot is Slot.LENT:
            await context.propose(SetSlot(context.now_ms(), *key, Slot.WANTED))
        else:
            await asyncio.wait([context.replica.changed()], timeout=until_s - loop_time())
    return slot is Slot.TAKEN


def open_attempt(context: Context, key: AttemptKey) -> tuple[Run, Attempt]:
    """Return an attempt that runs on a known agent, and its run. Raises Refusal."""
    run_id, name, number = key
    run = context.replica.table.rows.runs.get(run_id)
    instance = run.instance(name) if run is not None else None
    attempt = instance.open_attempt if instance is not None else None
    if run is None or attempt is None or attempt.number != number:
        raise Refusal("forbidden", "the attempt has ended", 403)
    if attempt.agent not in context.replica.table.rows.agents:
        raise Refusal("unreachable", "the attempt waits for an agent that adopts it; try again", 503, retry_after_s=1)
    return run, attempt
