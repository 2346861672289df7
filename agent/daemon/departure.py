"""The departure of an ephemeral agent: it drains, stops what is left, hands over its output and leaves.

Each step has a time limit, so the agent also ends without a majority. Its lease then ends, and the leader removes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Coroutine
from typing import Any, Final

from agent.cluster.log_hand_over import LogSender
from agent.errors import AgentRemoved, Refusal
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.assignment.placement import takes
from agent.runtable.rows.agent_rows import Agent
from agent.util.clock import loop_time
from agent.worker.attempt import LocalAttempt
from agent.worker.worker import Worker
from consensus.messages import NONE

log = logging.getLogger(__name__)

LOOK_S: Final = 0.2
PATIENCE_S: Final = 5.0  # without a leader, or without an heir
STOP_S: Final = 20.0  # the grace period of a task, and its report
OUTPUT_S: Final = 40.0
LEAVE_S: Final = 10.0
UNREPORTED_S: Final = 3600.0  # how long an agent without a leader keeps its identity for results that it must report


class Departure:
    """The departure of one agent. output: None if it has none to hand over."""

    def __init__(self, replica: Replica, worker: Worker, agent: str, output: LogSender | None) -> None:
        self._replica = replica
        self._worker = worker
        self._agent = agent
        self._output = output

    async def run(self, drain_s: float, hurry: asyncio.Event) -> None:
        """Leave the cluster, or give up. hurry: ends the drain time early."""
        log.info("this agent drains and then leaves", extra={"attempts": len(self._worker.attempts), "for_s": drain_s})
        async with asyncio.TaskGroup() as group:
            draining = group.create_task(self._keep_draining(), name="drain")
            await _within(drain_s, self._wait_until_idle(hurry))
            await _within(STOP_S, self._stop_attempts())
            if self._output is not None:
                await self._hand_over(self._output)
            draining.cancel()
        log.info("the drain has ended; this agent leaves its cluster")
        await _within(self._replica.patience_s(LEAVE_S), self._leave())
        if self._row is not None:
            log.warning("this agent could not leave its cluster; it is removed when its lease has ended")

    async def give_up_without_leader(self) -> None:
        """Raise AgentRemoved once there has been no leader for longer than a lease, as after a restore of the cluster.

        All work that ends with the lease has been stopped by then.
        """
        contact_s = loop_time()
        while True:
            await asyncio.sleep(PATIENCE_S)
            if self._replica.leader != NONE:
                contact_s = loop_time()
            loss_s = self._replica.table.rows.leases.terms.loss_ms / 1000
            if loop_time() - contact_s > loss_s + (UNREPORTED_S if self._worker.attempts else 0):
                raise AgentRemoved(f"{self._agent} has had no leader for longer than its lease")

    @property
    def _row(self) -> Agent | None:
        return self._replica.table.rows.agents.get(self._agent)

    async def _keep_draining(self) -> None:
        while True:
            if self._row is None or not self._row.draining:
                await self._propose(c.AgentDraining(self._replica.clock_ms(), self._agent, on=True))
            await asyncio.sleep(LOOK_S)

    async def _wait_until_idle(self, hurry: asyncio.Event) -> None:
        """Wait until this agent has no work and gets none. Without a leader it gets none either."""
        patient_s = loop_time() + self._replica.patience_s(PATIENCE_S)
        while not hurry.is_set():
            gets_work = not (self._row is not None and self._row.draining) and loop_time() < patient_s
            if not (gets_work or self._worker.attempts or self._replica.table.assigned.get(self._agent)):
                return
            await asyncio.sleep(LOOK_S)

    async def _stop_attempts(self) -> None:
        """Stop the attempts that no other agent can adopt. They are reported as fenced, which uses up no retry."""
        while left := [attempt for attempt in self._worker.attempts.values() if not self._can_be_adopted(attempt)]:
            for attempt in left:
                if not attempt.stop.is_set():
                    attempt.fenced = True
                    attempt.stop.set()
            await asyncio.sleep(LOOK_S)

    def _can_be_adopted(self, attempt: LocalAttempt) -> bool:
        """Whether an attempt has begun in an engine that another agent reaches. A pending pod fetches files here."""
        engine = self._row.adoptable.get(attempt.executor) if self._row is not None else None
        if engine is None or attempt.state != "running" or attempt.instance in self._worker.waits_of(attempt.run_id):
            return False
        others = (agent for agent in self._replica.table.rows.agents.values() if agent.id != self._agent)
        return any(takes(agent) and agent.adoptable.get(attempt.executor) == engine for agent in others)

    async def _hand_over(self, output: LogSender) -> None:
        for attempt in self._worker.attempts.values():
            if attempt.ended:  # and not reported
                output.ended(attempt.key)
        await _within(OUTPUT_S, output.flush(PATIENCE_S))
        if output.pending:
            text = "task logs were not handed over; restart with this data directory to transfer them"
            log.warning(text, extra={"count": len(output.pending)})

    async def _leave(self) -> None:
        """Have this agent removed. The table refuses that while it has work that would have to be stopped (P3)."""
        while self._row is not None:
            await self._stop_attempts()
            await self._propose(c.AgentRemoved(self._replica.clock_ms(), self._agent))
            await asyncio.sleep(LOOK_S)

    async def _propose(self, command: codec.AnyCommand) -> None:
        try:
            await self._replica.propose(command)
        except Refusal as refusal:
            log.debug("a step of the departure has to wait", extra={"error": refusal.message})


async def _within(limit_s: float, step: Coroutine[Any, Any, None]) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await step
