"""Gossip between agents: which agents are alive, and what workers report about their attempts.

A rumor here is a worker's report (`InstanceStarted`, `InstanceEnded`), which is also proposed to the log. Every agent
shows it as provisional until the table has it. The leader proposes it too, so a report reaches the log even if its
worker cannot reach the leader. Provisional reports decide nothing. A report that is too long for a rumor is only
proposed.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections import Counter
from collections.abc import Iterable
from typing import Final

from agent.errors import PrimeError, Refusal
from agent.replication.peers import Peers
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable import commands as c
from agent.util.clock import loop_time
from agent.util.groups import discard_member
from agent.util.notify import Notify
from transport.frames import Frame
from transport.gossip import QUIET, Change, Gossip, MessageMalformed, Metadata, Output, Rumor, RumorTooLarge, State

log = logging.getLogger(__name__)

TICK_S: Final = 0.05  # while it leaves
LEAVE_S: Final = 1.0
HOLD_S: Final = 0.5  # in a large cluster, from a report to its rumor
JUST_LEFT_MS: Final = 5_000  # by then the leader has noticed the silence by itself
PROPOSING_MAX: Final = 256  # rumors that this leader is proposing at once; others arrive again later (P12)
Report = c.InstanceStarted | c.InstanceEnded


class GossipService:
    """This agent's part in the gossip. Belongs to one event loop."""

    def __init__(self, replica: Replica, peers: Peers, metadata: Metadata) -> None:
        """peers: its `on_gossip` is set to this object. metadata: what the gossip says about this agent."""
        self._replica = replica
        self._peers = peers
        started_s = replica.clock.host_ms() // 1000
        self._gossip = Gossip(peers.own_id, metadata, random.randrange, _now_ms(), config=QUIET, incarnation=started_s)
        self._due = Notify()
        self._timer: tuple[int, asyncio.TimerHandle] | None = None  # for the next tick, with its time
        self._reports: dict[bytes, Report] = {}  # provisional reports, by the rumor's key
        self._runs: dict[str, set[bytes]] = {}
        self._joined: frozenset[int] = frozenset()
        self._term = 0
        self._proposing: set[asyncio.Task[None]] = set()
        self.changes: Counter[str] = Counter()  # changes in the believed state of other agents, since the start
        peers.on_gossip = self._on_frame

    # -- queries -----------------------------------------------------------------------------------------------------

    def provisional(self, run_id: str) -> list[Report]:
        """Return the reports about a run that the table does not have yet."""
        return [self._reports[key] for key in sorted(self._runs.get(run_id, ()))]

    @property
    def count(self) -> int:
        """Number of provisional reports."""
        return len(self._reports)

    @property
    def health(self) -> int:
        """See `Gossip.health`."""
        return self._gossip.health

    @property
    def rumor_age_s(self) -> float:
        """Age of the oldest rumor in seconds; 0 if there is none."""
        return self._gossip.rumors.age_ms(_now_ms()) / 1000

    def members(self) -> Counter[str]:
        """Return the number of other agents in each believed state."""
        return Counter(member.state.name.lower() for member in self._gossip.members)

    def just_left(self) -> frozenset[int]:
        """Return the nodes that sent a farewell moments ago and are not back. It expires, as the news may be wrong."""
        since_ms = _now_ms() - JUST_LEFT_MS
        rows = self._gossip.swim.table
        return frozenset(row.update.id for row in rows if row.state is State.LEFT and row.since_ms > since_ms)

    # -- reports of this agent ---------------------------------------------------------------------------------------

    def broadcast(self, report: Report) -> None:
        """Broadcast a report of this agent's worker.

        Delayed learners would pass a rumor around until their turn, long after the report was committed. A large
        cluster therefore gossips only about the reports that the log is slow to accept.
        """
        if self._replica.has_delayed_learners:
            asyncio.get_running_loop().call_later(HOLD_S, self._spread_if_unknown, report)
        else:
            self._spread(report)

    def _spread_if_unknown(self, report: Report) -> None:
        if not self._is_known(report):
            self._spread(report)

    def _spread(self, report: Report) -> None:
        key = f"{report.run_id}/{report.instance}/{report.number}".encode()
        try:
            if self._gossip.broadcast(Rumor(key, report.epoch, report.seq, codec.encode(report)), _now_ms()):
                self._note(key, report)
                self._set_timer()
        except RumorTooLarge:
            log.debug("a report is too long for a rumor", extra={"run": report.run_id, "instance": report.instance})

    # -- driving -----------------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Run the gossip, and drop reports that the table has. Sends a farewell when cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._forget_forever(), name="rumors known")
                while True:
                    due = self._due.next()
                    self._stop_timer()
                    self._carry_out(self._gossip.tick(_now_ms()))
                    await due
        finally:
            await self._leave()
            self._stop_timer()

    def _set_timer(self) -> None:
        """Make sure that the next tick is early enough."""
        now_ms = _now_ms()
        due_ms = self._gossip.due_ms(now_ms)
        if self._timer is None or due_ms < self._timer[0]:
            self._stop_timer()
            wait_s = (max(0, due_ms - now_ms) + 1) / 1000
            self._timer = (due_ms, asyncio.get_running_loop().call_later(wait_s, self._due.notify))

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer[1].cancel()
            self._timer = None

    async def _leave(self) -> None:
        self._gossip.leave()
        until_s = loop_time() + LEAVE_S
        while loop_time() < until_s and self._gossip.unsent and self._joined:
            self._carry_out(self._gossip.tick(_now_ms()))
            await asyncio.sleep(TICK_S)

    def _join_members(self) -> None:
        rows = self._replica.table.rows.agents.values()
        others = frozenset(row.node for row in rows if row.node and row.node != self._peers.own_id)
        if others != self._joined:
            self._joined = others
            self._gossip.join(sorted(others), _now_ms())
            self._set_timer()

    def _on_frame(self, frame: Frame) -> None:
        if frame.sender not in self._joined:
            return
        try:
            self._carry_out(self._gossip.step(frame.payload, frame.sender, _now_ms()))
        except MessageMalformed as error:
            self._peers.malformed[type(error).__name__] += 1

    def _carry_out(self, output: Output) -> None:
        for to, payload in output.messages:
            self._peers.send_gossip(to, payload)
        for event in output.events:
            self.changes[event.change.name.lower()] += 1
            if event.change in (Change.DEAD, Change.JOINED, Change.LEFT):
                agent = self._replica.name_of(event.member.id)
                change = event.change.name.lower()
                log.info("gossip", extra={"agent": agent, "change": change})
        self._take(output.rumors)
        self._set_timer()

    # -- rumors ------------------------------------------------------------------------------------------------------

    def _take(self, rumors: Iterable[Rumor]) -> None:
        for rumor in rumors:
            report = codec.decode(rumor.payload)
            if isinstance(report, c.InstanceStarted | c.InstanceEnded) and (report.epoch, report.seq) == (
                rumor.epoch,
                rumor.seq,
            ):
                self._note(rumor.key, report)
                if not self._is_known(report):
                    self._propose_soon(report)

    def _note(self, key: bytes, report: Report) -> None:
        if self._is_known(report):
            self._gossip.forget(key, (report.epoch, report.seq), _now_ms())
            return
        self._reports[key] = report
        self._runs.setdefault(report.run_id, set()).add(key)
        self._replica.notify_changed(routine=True)

    def _propose_soon(self, report: Report) -> None:
        if not self._replica.leads or len(self._proposing) >= PROPOSING_MAX:
            return
        task = asyncio.ensure_future(self._propose_report(report))
        self._proposing.add(task)
        task.add_done_callback(self._proposing.discard)

    async def _propose_report(self, report: Report) -> None:
        try:
            await self._replica.propose_locally(codec.encode(report))
        except (Refusal, PrimeError) as error:
            log.debug("a rumor was not accepted", extra={"run": report.run_id, "error": str(error)})

    async def _forget_forever(self) -> None:
        while True:
            changed = self._replica.changed_if(self._reports.__len__)
            self._join_members()
            for key, report in list(self._reports.items()):
                if self._gossip.rumors.get(key) is None or self._is_known(report):
                    self._drop(key, report)
            if self._replica.leads and self._term != self._replica.term:  # reports that earlier leaders did not commit
                self._term = self._replica.term
                for report in self._reports.values():
                    self._propose_soon(report)
            await asyncio.shield(changed)

    def _drop(self, key: bytes, report: Report) -> None:
        self._gossip.forget(key, (report.epoch, report.seq), _now_ms())
        del self._reports[key]
        discard_member(self._runs, report.run_id, key)

    def _is_known(self, report: Report) -> bool:
        """Whether the table has this report or a later one, or the attempt is no longer open."""
        rows = self._replica.table.rows
        run = rows.runs.get(report.run_id)
        if run is None:
            return report.run_id in rows.finished
        instance = run.instance(report.instance)
        if instance is None or instance.number < report.number:
            return instance is None
        attempt = instance.attempt(report.number)
        return attempt is None or not attempt.open or attempt.seq >= report.seq


def _now_ms() -> int:
    return int(1000 * loop_time())
