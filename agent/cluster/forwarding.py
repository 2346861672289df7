"""Proposals that an agent forwards to the leader."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import AgentStopped, Refusal
from agent.replication.replica import Replica
from agent.runtable.apply import Applied
from agent.util import request_id
from transport.frames import Lane

log = logging.getLogger(__name__)

ANSWER_S: Final = 15.0  # a leader gives up a proposal after 10 s
LATE_RESPONSE_S: Final = 0.2  # for a response that a former leader may already have sent


class Propose(Request, frozen=True):
    """Request to propose a command. data: the encoded command."""

    data: bytes


class Proposed(Response, frozen=True):
    """The outcome of the proposal, as in `Applied`."""

    index: int
    code: str
    run_id: str


class Forwarder:
    """The sender of this agent's proposals to the leader, and the receiver of others' while this agent leads."""

    def __init__(self, calls: Calls, replica: Replica) -> None:
        """replica: its `forward` is set to this object."""
        self._calls = calls
        self._replica = replica
        calls.serve(Propose, self._serve)
        replica.forward = self.send

    async def _serve(self, sender: Sender, request: Propose) -> Proposed:
        try:
            applied = await self._replica.propose_locally(request.data)  # never forwarded again
        except AgentStopped as error:  # it may be in the log already and be committed by the next leader
            raise _outcome_unknown(str(error)) from error
        self._replica.update_learner(sender.node)  # the sender waits until it has applied the entry
        if request_id.current():  # without an id, the request is the other agent's own
            log.info("a write was forwarded here", extra={"node": sender.node, "index": applied.index})
        return Proposed(applied.index, applied.code, applied.run_id)

    async def send(self, leader: int, data: bytes) -> Applied:
        """Have the leader propose an encoded command. Returns when the leader has applied it.

        Raises Refusal: the leader's own, "unreachable", or "outcome_unknown" if it has not responded or leads no more.
        """
        leader_changed = self._replica.leader_changed()
        answer_s = self._replica.patience_s(ANSWER_S)
        response = asyncio.ensure_future(
            self._calls.request(leader, Propose(data), Proposed, timeout_s=answer_s, lane=Lane.BULK)
        )
        try:
            await asyncio.wait((response, leader_changed), return_when=asyncio.FIRST_COMPLETED)
            if not response.done():
                await asyncio.wait((response,), timeout=LATE_RESPONSE_S)
            if not response.done():
                raise _outcome_unknown("another leader was elected")
            proposed = response.result()
        except Refusal as refusal:
            if refusal.code != "no_answer":
                raise
            raise _outcome_unknown(refusal.message) from refusal
        finally:
            response.cancel()
        return Applied(proposed.index, proposed.code, proposed.run_id)


def _outcome_unknown(problem: str) -> Refusal:
    text = f"{problem} before the outcome was known; check it, or repeat the request with the same key"
    return Refusal("outcome_unknown", text, 504)
