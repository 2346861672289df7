"""The leader's regular comparison of all members: do their tables match, and how far are their clocks apart?

The rules are in `agent/replication/divergence.py`. The first comparison of a term comes before its first proposal
(`LeaderClock.required`), as soon as a majority has responded. If none does within `ASK_S`, the leader uses its own
clock.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping
from typing import Final

from agent import __version__
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import AgentStopped, Refusal
from agent.replication.checksums import FORM
from agent.replication.divergence import Step, Verdict, ahead_ms, judge
from agent.replication.replica import Replica

log = logging.getLogger(__name__)

LOOK_S: Final = 3.0
ASK_S: Final = 2.0
OWN_FORM: Final = f"{__version__} {FORM}"  # releases may encode the same rows differently


class AskState(Request, frozen=True):
    """Request for the hashes of the receiver's table and for its clock."""


class State(Response, frozen=True):
    """Response with the state of an agent.

    form: format of its rows. digests: the newest (index, hash). time_ms: its host's clock.
    """

    form: str
    digests: tuple[tuple[int, bytes], ...]
    time_ms: int


class Differs(Request, frozen=True):
    """Request to stop: at this index a majority's table has this hash, and the receiver's has another one."""

    index: int
    digest: bytes


class Stopping(Response, frozen=True):
    """Confirmation that the receiver stops."""


class DivergenceMonitor:
    """Both sides for one agent: reports the state of its own table, and compares all tables while it leads."""

    def __init__(self, replica: Replica, calls: Calls, mark: Callable[[str], None]) -> None:
        """mark: marks this agent's table as unusable for the next start, with a reason. May block. Raises OSError."""
        self._replica, self._calls, self._mark = replica, calls, mark
        self._term = 0
        # Others' clocks by node, minus this host's monotonic clock. That stays right if this host's clock is set.
        self._clocks_ms: dict[int, int] = {}
        replica.clock.required = True
        calls.serve(AskState, self._state)
        calls.serve(Differs, self._stop)

    async def run_forever(self) -> None:
        """Compare at intervals. Ends when cancelled."""
        while True:
            leader_changed, changed = self._replica.leader_changed(), self._replica.changed()
            if self._replica.leads:
                await self.compare()
                await asyncio.wait((leader_changed,), timeout=LOOK_S)
            else:
                self._replica.pause_proposals(None)
                await asyncio.wait((leader_changed, changed), return_when=asyncio.FIRST_COMPLETED)

    async def compare(self) -> Verdict | None:
        """Compare the tables of all reachable agents and act on the result. None: this agent no longer leads."""
        driver = self._replica.driver
        nodes = [row.node for row in self._replica.table.rows.agents.values() if row.node not in (0, driver.node.id)]
        term, states = self._replica.term, await self._ask_all(nodes)
        if not self._replica.leads or self._replica.term != term:
            return None
        others = {node: dict(state.digests) for node, state in states.items() if state.form == OWN_FORM}
        own = dict(self._replica.digests.kept)
        verdict = judge(driver.node.id, driver.node.config.voters.incoming, own, others)
        await self._carry_out(verdict, own)
        return verdict

    async def _ask_all(self, nodes: Collection[int]) -> dict[int, State]:
        """Return the states of all nodes that respond.

        Sets the clock as soon as a majority has responded, and again with each response.
        """
        term, states = self._replica.term, dict[int, State]()
        if self._term != term:
            self._term, self._clocks_ms = term, {}
        async with asyncio.TaskGroup() as group:
            for node in nodes:
                group.create_task(self._ask(node, states))
            self._set_clock()
        self._clocks_ms = {node: clock_ms for node, clock_ms in self._clocks_ms.items() if node in states}
        self._set_clock(last=True)
        return states

    async def _ask(self, node: int, states: dict[int, State]) -> None:
        sent_ms = _monotonic_ms()
        try:
            states[node] = await self._calls.request(node, AskState(), State, timeout_s=ASK_S)
        except Refusal as refusal:
            log.debug(
                "a member has not reported the state of its table", extra={"node": node, "error": refusal.message}
            )
            return
        half_ms = (sent_ms + _monotonic_ms()) // 2
        self._clocks_ms[node] = states[node].time_ms - half_ms  # wrong by at most ASK_S / 2
        self._set_clock()

    def _set_clock(self, *, last: bool = False) -> None:
        """Set the cluster's clock from the responses so far.

        last: all requests are done. If too few agents have responded, the previous offset is kept, or this host's clock
        used.
        """
        if not self._replica.leads or self._replica.term != self._term:
            return
        node = self._replica.driver.node
        own_ms = self._replica.clock_ms() - _monotonic_ms()
        offsets_ms = {node_id: clock_ms - own_ms for node_id, clock_ms in self._clocks_ms.items()}
        known_ms = ahead_ms(node.id, node.config.voters.incoming, offsets_ms)
        if known_ms is None and last:
            known_ms = self._replica.clock.ahead_ms
        if known_ms is not None:
            self._replica.clock_compared(self._term, known_ms)
        if known_ms is not None and last:
            self._replica.clock.members_ms = {
                node_id: known_ms + ms for node_id, ms in {**offsets_ms, node.id: 0}.items()
            }

    async def _carry_out(self, verdict: Verdict, own: Mapping[int, bytes]) -> None:
        differ = dict(verdict.differ)
        if verdict.step is Step.GO_ON:
            self._replica.pause_proposals(None)
            return
        log.error("tables differ", extra={"step": verdict.step.name, "differ": differ})  # {node: index}
        if verdict.step is Step.STOP_OTHERS:
            self._replica.pause_proposals(None)
            await asyncio.gather(
                *(self._request_stop(node, Differs(index, own[index])) for node, index in differ.items())
            )
        else:
            self._replica.pause_proposals(self._pause_reason(differ))
        if verdict.step is Step.TRANSFER:
            voters = self._replica.driver.node.config.voters.incoming
            self._replica.driver.transfer(max(differ.keys() & voters))

    def _pause_reason(self, differ: dict[int, int]) -> str:
        names = sorted(row.id for row in self._replica.table.rows.agents.values() if row.node in differ)
        return (
            f"the tables of {', '.join(names)} differ from the leader's, and no majority agrees on one: "
            "no command is accepted until more agents can be compared; see docs/troubleshooting.md"
        )

    async def _request_stop(self, node: int, request: Differs) -> None:
        try:
            await self._calls.request(node, request, Stopping, timeout_s=ASK_S)
        except Refusal as refusal:
            log.warning(
                "could not stop a member whose table differs; trying again",
                extra={"node": node, "error": refusal.message},
            )

    # -- the other side ----------------------------------------------------------------------------------------------

    async def _state(self, _sender: Sender, _request: AskState) -> State:
        return State(OWN_FORM, tuple(self._replica.digests.kept.items()), self._replica.clock_ms())

    async def _stop(self, sender: Sender, request: Differs) -> Stopping:
        """Stop this agent because its table is wrong. Raises Refusal if this agent does not know of a difference."""
        own = self._replica.digests.kept.get(request.index)
        if sender.node != self._replica.leader or own in (None, request.digest):
            raise Refusal("not_so", "this agent's table is not known to differ at that index", 409)
        text = (
            f"this agent's table differs from that of a majority at entry {request.index}: it has stopped, and does "
            "not start with it again. The others have all that was accepted. Start an agent with an empty directory in "
            "its place, and take this one out with `prime cluster leave`; keep its directory to look for the cause"
        )
        log.error("this agent's table differs from that of a majority", extra={"index": request.index})
        try:
            await asyncio.to_thread(self._mark, text)
        finally:  # also on a full disk: then the leader sends the request again after the next start
            asyncio.get_running_loop().call_soon(self._replica.driver.fail, AgentStopped(text))  # after the response
        return Stopping()


def _monotonic_ms() -> int:
    return round(1000 * time.monotonic())
