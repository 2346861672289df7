"""The dispatcher: the leader's loop that asks the planner for the next commands and proposes them.

The planner decides from the table alone. This loop only determines when to ask: after each applied command, and when
the earliest deadline is due. This single timer serves every retry, time-out and queue limit (P10).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.assignment.planner import next_deadline_ms, plan
from agent.util.clock import loop_time

log = logging.getLogger(__name__)

WAIT_MAX_S = 60.0  # after this time, a wall clock that was set forward is noticed
REFUSED_WAIT_S = 1.0  # before the next try if the log refused the commands (a full disk)


async def lead(replica: Replica, silent: Callable[[], frozenset[int]] = frozenset) -> None:
    """Plan and propose while this agent leads. Ends when cancelled.

    silent: returns the nodes of agents that get no work now. `replica.notify_changed` is called when they change.
        Agents that have missed a few heartbeats get none either: work for a dead agent would wait for its lease.
    """
    # the term in which it leads, and when that was first noticed
    term = 0
    since_s = 0.0
    seen_index = 0

    def has_new_commands() -> bool:  # a provisional report or a write to the history cannot change the plan
        return replica.applied_index != seen_index

    while True:
        seen_index = replica.applied_index
        changed = replica.changed_if(has_new_commands)
        if not replica.leads:
            term = 0
            await asyncio.shield(changed)
            continue
        if term != replica.term:
            term = replica.term
            since_s = loop_time()
        led_ms = 1000 * (loop_time() - since_s)
        commands = plan(replica.table, replica.clock.now_ms(), silent() | replica.driver.contacts.quiet(), led_ms)
        if commands:
            try:
                await asyncio.gather(*(replica.propose_in_term(command, term) for command in commands))
            except Refusal as refusal:
                log.warning("the plan was not accepted", extra={"code": refusal.code, "error": refusal.message})
                await asyncio.sleep(REFUSED_WAIT_S)
            continue
        held_ms = replica.table.rows.hold_ms - led_ms
        await _wait(
            changed,
            next_deadline_ms(replica.table),
            replica.clock.now_ms(),
            held_ms if held_ms > 0 else 1000 * WAIT_MAX_S,
        )


async def _wait(changed: asyncio.Future[None], due_ms: int | None, now_ms: int, at_most_ms: float) -> None:
    until_ms = at_most_ms if due_ms is None else min(at_most_ms, due_ms - now_ms)
    wait_s = min(WAIT_MAX_S, max(0.0, until_ms / 1000))
    try:
        async with asyncio.timeout(wait_s):
            await asyncio.shield(changed)
    except TimeoutError:
        return
