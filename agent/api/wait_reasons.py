"""Reasons why attempts wait, collected from the agents that run them, so that every agent can show them (P6, P11)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from dataclasses import replace
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.model import Run
from agent.runtable.views.explain import Explanation, Unproven
from agent.worker.engine_retry import UNPROVEN

ASK_S: Final = 2.0
ByInstance = Callable[[str], dict[str, str]]  # gets the id of a run


class AskWaits(Request, frozen=True):
    """Asks an agent what it knows about its attempts of a run."""

    run: str


class WaitReasons(Response, frozen=True):
    """The response to `AskWaits`.

    Args:
        waits: the reasons by instance, as from `Worker.waits_of`.
        unproven: attempts whose end cannot be proven, with instance and number.
        troubles: by instance, as from `Worker.troubles_of`.
    """

    waits: dict[str, str]
    unproven: tuple[tuple[str, int, Unproven], ...] = ()
    troubles: tuple[tuple[str, str], ...] = ()


class Waits:
    """Collects the reasons from other agents, and serves this agent's own."""

    def __init__(self, calls: Calls, replica: Replica, own: ByInstance, troubles: ByInstance) -> None:
        """Serve requests of other agents. own, troubles: this agent's `Worker.waits_of` and `Worker.troubles_of`."""
        self._calls = calls
        self._replica = replica
        self._own = own
        self._troubles = troubles
        calls.serve(AskWaits, self._serve)

    async def _serve(self, _sender: Sender, request: AskWaits) -> WaitReasons:
        return self._reasons(request.run)

    def _reasons(self, run_id: str) -> WaitReasons:
        unproven = tuple((*key, reason) for key, reason in UNPROVEN.of_run(run_id).items())
        return WaitReasons(self._own(run_id), unproven, tuple(self._troubles(run_id).items()))

    async def of_run(self, run: Run, silent: Container[str]) -> WaitReasons:
        """Collect the reasons from the agents of a run's open attempts. Agents that do not respond are skipped.

        silent: agents that are not asked.
        """
        agents = {instance.open_attempt.agent for instance in run.instances if instance.open_attempt is not None}
        responses = await asyncio.gather(*(self._of_agent(agent, run.id) for agent in agents if agent not in silent))
        waits = {instance: reason for response in responses for instance, reason in response.waits.items()}
        unproven = tuple(attempt for response in responses for attempt in response.unproven)
        return WaitReasons(waits, unproven, tuple(trouble for response in responses for trouble in response.troubles))

    async def _of_agent(self, agent: str, run_id: str) -> WaitReasons:
        row = self._replica.table.rows.agents.get(agent)
        if row is None or row.lost:
            return WaitReasons({})
        if row.node == self._replica.driver.status().id:
            return self._reasons(run_id)
        try:
            return await self._calls.request(row.node, AskWaits(run_id), WaitReasons, timeout_s=ASK_S)
        except Refusal:
            return WaitReasons({})


def with_wait(explanation: Explanation, reasons: WaitReasons) -> Explanation:
    """Return the explanation of an instance, extended by what its attempt waits for."""
    if trouble := dict(reasons.troubles).get(explanation.instance):
        return replace(explanation, why=f"{explanation.why}; its status is unavailable: {trouble}", stalled=True)
    reason = reasons.waits.get(explanation.instance)
    return explanation if reason is None else replace(explanation, why=f"{explanation.why}; not started yet: {reason}")
