"""The leader's regular comparison of all members: do their tables match, and how far are their clocks apart?

The rules are in `agent/replication/divergence.py`. The first comparison of a term comes before its first proposal
(`ClusterClock.required`), as soon as a majority has responded. If none does within `ASK_S`, the leader uses its own
clock. After each comparison the leader sends the cluster's time to all members (docs/design/cluster.md#time).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from statistics import median_low
from typing import Final

from agent import __version__
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import AgentStopped, Refusal
from agent.replication.checksums import form
from agent.replication.cluster_clock import Jump
from agent.replication.divergence import Step, Verdict, ahead_ms, judge
from agent.replication.replica import Replica

log = logging.getLogger(__name__)

LOOK_S: Final = 3.0
ASK_S: Final = 2.0


def _own_form() -> str:
    """Return the format of this agent's rows. Releases may encode the same rows differently."""
    return f"{__version__} {form()}"


class AskState(Request, frozen=True):
    """Request for the hashes of the receiver's table and for its clock."""


class State(Response, frozen=True):
    """Response with the state of an agent.

    form: format of its rows. digests: the newest (index, hash). time_ms: its host's clock.
    steady_ms: its steady clock; None = its release has none. cluster_ms: the cluster's time, if it knows it.
    """

    form: str
    digests: tuple[tuple[int, bytes], ...]
    time_ms: int
    steady_ms: int | None = None
    cluster_ms: int | None = None


class SetTime(Request, frozen=True):
    """Request to follow the cluster's time: it was time_ms when the receiver responded with this `State.steady_ms`.

    So the request stays true however long it is delayed.
    """

    time_ms: int
    steady_ms: int
    jump: Jump | None


class TimeSet(Response, frozen=True):
    """Confirmation of `SetTime`."""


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
        self._replica = replica
        self._calls = calls
        self._mark = mark
        self._term = 0
        # Others' clocks by node, minus this host's steady clock. That stays right if this host's clock is set.
        self._clocks_ms: dict[int, int] = {}
        self._times_ms: dict[int, int] = {}  # the same for the cluster's time, as far as they know it
        self._steady_ms: dict[int, int] = {}  # the same for their steady clocks
        self._reported_ms: int | None = None  # the steady clock in this agent's last response
        self._table_ahead = False
        replica.clock.required = True
        calls.serve(SetTime, self._follow)
        calls.serve(AskState, self._state)
        calls.serve(Differs, self._stop)

    async def run_forever(self) -> None:
        """Compare at intervals. Ends when cancelled."""
        while True:
            leader_changed = self._replica.leader_changed()
            changed = self._replica.changed_if()
            if self._replica.leads:
                stepped = self._replica.clock.stepped.next()
                await self.compare()
                await asyncio.wait((leader_changed, stepped), timeout=LOOK_S, return_when=asyncio.FIRST_COMPLETED)
            else:
                self._replica.pause_proposals(None)
                await asyncio.wait((leader_changed, changed), return_when=asyncio.FIRST_COMPLETED)

    async def compare(self) -> Verdict | None:
        """Compare the tables of all reachable agents and act on the result. None: this agent no longer leads."""
        driver = self._replica.driver
        nodes = [row.node for row in self._replica.table.rows.agents.values() if row.node not in (0, driver.node.id)]
        term = self._replica.term
        states = await self._ask_all(nodes)
        if not self._replica.leads or self._replica.term != term:
            return None
        others = {node: dict(state.digests) for node, state in states.items() if state.form == _own_form()}
        own = dict(self._replica.digests.kept)
        verdict = judge(driver.node.id, driver.node.config.voters.incoming, own, others)
        await self._carry_out(verdict, own)
        self._report_table_time()
        await asyncio.gather(*(self._send_time(node, state) for node, state in states.items()))
        return verdict

    async def _ask_all(self, nodes: Collection[int]) -> dict[int, State]:
        """Return the states of all nodes that respond.

        Sets the clock as soon as a majority has responded, and again with each response.
        """
        term = self._replica.term
        states = dict[int, State]()
        if self._term != term:
            self._term = term
            self._clocks_ms = {}
            self._times_ms = {}
        async with asyncio.TaskGroup() as group:
            for node in nodes:
                group.create_task(self._ask(node, states))
            self._set_clock()
        self._clocks_ms = {node: clock_ms for node, clock_ms in self._clocks_ms.items() if node in states}
        for known in (self._times_ms, self._steady_ms):  # agents come and go within one term (P12)
            for node in known.keys() - set(nodes):
                del known[node]
        self._set_clock(last=True)
        return states

    async def _ask(self, node: int, states: dict[int, State]) -> None:
        clock = self._replica.clock
        sent_ms = clock.steady_ms()
        try:
            states[node] = await self._calls.request(node, AskState(), State, timeout_s=ASK_S)
        except Refusal as refusal:
            log.debug(
                "a member has not reported the state of its table", extra={"node": node, "error": refusal.message}
            )
            return
        state = states[node]
        took_ms = clock.steady_ms() - sent_ms
        self._steady_ms.pop(node, None)
        if took_ms > 2000 * ASK_S:  # this process has stood still, so it is unknown when the clocks were read
            return
        half_ms = sent_ms + took_ms // 2  # wrong by at most ASK_S
        self._clocks_ms[node] = state.time_ms - half_ms
        if state.steady_ms is not None:
            self._steady_ms[node] = state.steady_ms - half_ms
        if state.cluster_ms is not None:
            self._times_ms[node] = state.cluster_ms - half_ms
        self._set_clock()

    def _set_clock(self, *, last: bool = False) -> None:
        """Set the cluster's clock from the responses so far.

        last: all requests are done. If too few agents have responded, the previous offset is kept, or this host's clock
        used.
        """
        if not self._replica.leads or self._replica.term != self._term:
            return
        node = self._replica.driver.node
        clock = self._replica.clock
        own_ms = clock.host_ms() - clock.steady_ms()
        offsets_ms = {node_id: clock_ms - own_ms for node_id, clock_ms in self._clocks_ms.items()}
        known_ms = ahead_ms(node.id, node.config.voters.incoming, offsets_ms)
        if known_ms is None and last:
            known_ms = self._replica.clock.ahead_ms
        if known_ms is not None:
            if clock.term != self._term:
                self._take_over_time()
            self._replica.clock_compared(self._term, known_ms, complete=last)
        if known_ms is not None and last:
            self._replica.clock.members_ms = {
                node_id: known_ms + ms for node_id, ms in {**offsets_ms, node.id: 0}.items()
            }

    def _take_over_time(self) -> None:
        """Begin a term with the median of the times that the voters know: this agent may have missed a step."""
        clock = self._replica.clock
        voters = self._replica.driver.node.config.voters.incoming
        own = clock.reading()
        known = [at_ms for node, at_ms in self._times_ms.items() if node in voters]
        if known:
            known += [] if own is None else [own.time_ms - own.steady_ms]
            clock.follow(median_low(known), 0, clock.jump)

    async def _send_time(self, node: int, state: State) -> None:
        clock = self._replica.clock
        own = clock.reading()
        if own is None or state.steady_ms is None or node not in self._steady_ms:
            return
        time_ms = own.time_ms - own.steady_ms + state.steady_ms - self._steady_ms[node]
        try:
            await self._calls.request(node, SetTime(time_ms, state.steady_ms, clock.jump), TimeSet, timeout_s=ASK_S)
        except Refusal as refusal:
            log.debug("a member has not received the time", extra={"node": node, "error": refusal.message})

    def _report_table_time(self) -> None:
        ahead_ms = self._replica.table_ahead_ms()
        if ahead_ms and not self._table_ahead:
            log.warning(
                "the table's time is ahead of the clock, so schedules and deadlines wait; see `prime cluster clock`",
                extra={"ahead_ms": ahead_ms},
            )
        elif self._table_ahead and not ahead_ms:
            log.info("the table's time agrees with the clock again")
        self._table_ahead = bool(ahead_ms)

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
            f"cluster state on {', '.join(names)} differs from the leader's, and no version has a majority; "
            "changes are rejected until more agents can be compared; see docs/troubleshooting.md"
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
        own_form = _own_form()  # before the clocks are read, because the first call takes a while
        clock = self._replica.clock
        digests = tuple(self._replica.digests.kept.items())
        own = clock.reading()
        self._reported_ms = clock.steady_ms()
        return State(own_form, digests, clock.host_ms(), self._reported_ms, None if own is None else own.time_ms)

    async def _follow(self, sender: Sender, request: SetTime) -> TimeSet:
        if sender.node == self._replica.driver.node.leader and request.steady_ms == self._reported_ms:
            self._replica.clock.follow(request.time_ms, request.steady_ms, request.jump)
        return TimeSet()

    async def _stop(self, sender: Sender, request: Differs) -> Stopping:
        """Stop this agent because its table is wrong. Raises Refusal if this agent does not know of a difference."""
        own = self._replica.digests.kept.get(request.index)
        if sender.node != self._replica.leader or own in (None, request.digest):
            raise Refusal("not_so", "this agent's state is not known to have diverged at that index", 409)
        text = (
            f"this agent's state diverged from the majority at entry {request.index}, so it stopped and will "
            "not restart. No accepted data is lost. Replace it with an agent that has an empty data "
            "directory, and remove it with `prime cluster leave`; keep the old directory for investigation, "
            "and move its keep/ folder to the new one"
        )
        log.error("this agent's table differs from that of a majority", extra={"index": request.index})
        try:
            await asyncio.to_thread(self._mark, text)
        finally:  # also on a full disk: then the leader sends the request again after the next start
            asyncio.get_running_loop().call_soon(self._replica.driver.fail, AgentStopped(text))  # after the response
        return Stopping()
