"""The leases of this agent, and those that it grants while it leads. The rules are in `protocol.py`."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Collection
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.leases.interface import FOREVER, Guarded
from agent.leases.protocol import FormerTerms, Grant, LeaseHolder, Lessor
from agent.leases.watchdog import NoWatchdog, Watching
from agent.replication.replica import Replica
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.handlers.agents import attempts_to_stop
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from agent.runtable.rows.model import Attempt, Instance
from agent.util.ids import AttemptKey
from agent.util.notify import Notify
from consensus.messages import NONE

log = logging.getLogger(__name__)

RETRY_S: Final = 0.25  # after an unanswered request; by then there may be a new leader
TIMEOUT_S: Final = 2.0
CHECK_MAX_S: Final = 5.0
ASSUME_S: Final = 20.0  # for the leader's response: `Lessor.starts_end_s` with the largest drift, and a commit
STOPS_MAX: Final = 200  # attempts to stop in one grant; the rest follow when these have ended (P12)


class AskLease(Request, frozen=True):
    """Request to the leader for a lease for the work of this epoch.

    stopping: attempts from the last grant that are being stopped on this agent.
    """

    agent: str
    epoch: int
    nonce: int
    stopping: tuple[AttemptKey, ...] = ()


class Granted(Response, frozen=True):
    """The leader's response, see `protocol.Grant`. stops: attempts of this agent that must be stopped."""

    ttl_ms: int
    epoch: int
    commit: int
    stops: tuple[AttemptKey, ...] = ()
    stop_ms: int = LeaseTerms().stop_ms


class AskLoss(Request, frozen=True):
    """Request to the leader to propose an operator's statement."""

    command: c.AssumeStopped


class Declared(Response, frozen=True):
    """The leader's response: the agent is lost in the table at this index."""

    index: int


class Leases:
    """Both sides of the lease protocol for one agent. It is the worker's `agent.leases.interface.LeaseGuard`."""

    def __init__(
        self,
        replica: Replica,
        calls: Calls,
        agent: str,
        boottime_s: Callable[[], float],
        watchdog: Watching,
    ) -> None:
        """Create the leases of one agent.

        Args:
            agent: the id of this agent.
            boottime_s: reads CLOCK_BOOTTIME.
            watchdog: the client of the watchdog, which this object runs.
        """
        self._watchdog = watchdog
        self.bound = False  # whether the watchdog knows that this agent is not alone, and ends its work with the lease
        self.lessee = LeaseHolder()
        self.is_stopping: Callable[[AttemptKey], bool] = lambda _attempt: False  # asks the worker
        self._stops: frozenset[AttemptKey] = frozenset()
        self._changed = Notify()
        self._replica = replica
        self._calls = calls
        self._agent = agent
        self._boottime_s = boottime_s
        self._lessor: Lessor | None = None
        self._former_terms = FormerTerms()
        self._term = 0
        calls.serve(AskLease, self._serve)
        calls.serve(AskLoss, lambda _sender, request: self._assume_stopped(request.command))

    async def run_forever(self) -> None:
        """Request and grant leases. Ends when cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watchdog.run_forever(), name="watchdog")
            group.create_task(self._forward_changes(), name="watchdog changes")
            group.create_task(self._request_forever(), name="lease")
            group.create_task(self._declare_losses_forever(), name="lessor")

    async def assume_stopped(self, command: c.AssumeStopped) -> int:
        """Have the leader declare an agent lost before its lease has ended. Returns the index of that loss.

        Raises Refusal: "agent_responds", "feature_level", or as a proposal does.
        """
        self._replica.refuse_newer(codec.LEVELS[c.AssumeStopped])
        node = self._replica.driver.node
        if node.leader == node.id:
            return (await self._assume_stopped(command)).index
        if node.leader == NONE:
            raise _no_leader()
        declared = await self._calls.request(node.leader, AskLoss(command), Declared, timeout_s=ASSUME_S)
        await self._replica.wait_applied(declared.index, TIMEOUT_S)
        return declared.index

    # -- the worker's guard ------------------------------------------------------------------------------------------

    async def fresh(self) -> bool:
        """See `LeaseGuard`."""
        await self._replica.caught_up()  # after a start, the table is that of the last snapshot for a while
        while True:
            changes = (self._replica.changed(), self.changed())
            row = self._replica.table.rows.agents.get(self._agent)
            if row is not None and row.lost and self._watchdog.ready:
                return False
            if row is not None and not row.lost and self.may_start(row.epoch):
                return True
            await asyncio.wait(changes, return_when=asyncio.FIRST_COMPLETED)

    def may_start(self, epoch: int) -> bool:
        """See `LeaseGuard`."""
        if not self._watchdog.ready:
            return False
        return self.lessee.may_start(epoch, self._replica.applied_index, self._boottime_s())

    def until_s(self, epoch: int) -> float:
        """See `LeaseGuard`."""
        return self.lessee.until_s(epoch)

    def changed(self) -> asyncio.Future[None]:
        """See `LeaseGuard`."""
        return self._changed.next()

    def stops(self) -> Collection[AttemptKey]:
        """See `LeaseGuard`."""
        return self._stops

    @property
    def stop_grace_s(self) -> float:
        """See `LeaseGuard`.

        The value comes with the lease, because the leader waits that long; the table may differ.
        """
        own_s = self.lessee.stop_s
        return self._table_grace_s if own_s is None else own_s

    async def guard(self, name: str, guarded: Guarded, *, runs: bool = False) -> str:
        """See `LeaseGuard`.

        If there is no watchdog, this waits for one: forever if the attempt runs, else for its lease.
        """
        while True:
            changed = self._watchdog.changed()
            try:
                return await self._watchdog.guard(name, guarded, runs=runs)
            except NoWatchdog as error:
                if not runs and self._boottime_s() >= self.until_s(guarded.epoch):
                    return str(error)
            await asyncio.wait((changed,), timeout=RETRY_S)

    async def release(self, name: str) -> None:
        """See `LeaseGuard`."""
        await self._watchdog.release(name)

    async def fenced(self, name: str) -> bool | None:
        """See `LeaseGuard`."""
        return await self._watchdog.fenced(name)

    async def guarded_before(self) -> frozenset[str]:
        """See `LeaseGuard`."""
        return self._watchdog.guarded_at_start

    async def _forward_changes(self) -> None:
        while True:
            await asyncio.shield(self._watchdog.changed())
            self._changed.notify()

    @property
    def _table_grace_s(self) -> float:
        return self._replica.table.rows.leases.terms.stop_ms / 1000

    @property
    def _ttl_s(self) -> float:
        return self._replica.table.rows.leases.terms.ttl_ms / 1000

    def _loss_s(self) -> float:
        """Note the table's terms, and return how long an agent must have been silent to be lost."""
        rows = self._replica.table.rows
        seen_s = self._former_terms.loss_s(rows.leases.terms.loss_ms / 1000, self._boottime_s())
        return max(seen_s, rows.leases.loss_ms(rows.time_ms) / 1000)

    # -- the lease of this agent --------------------------------------------------------------------------------------

    async def _request_forever(self) -> None:
        while True:
            changed = self._replica.changed()
            rows = self._replica.table.rows.agents
            row = rows.get(self._agent)
            if row is None or row.lost:
                await asyncio.shield(changed)
            elif len(rows) == 1 and not self._replica.leads:
                await asyncio.shield(changed)  # the table may be old, with log entries not yet applied
            elif len(rows) == 1:
                await self._stay_alone(row)
            else:
                await self._end_alone()
                requested_s = self._boottime_s()
                granted = await self._request(row)
                next_s = (
                    requested_s + RETRY_S if granted is None else self.lessee.next_request_s(requested_s, granted.ttl_s)
                )
                await asyncio.wait((self._watchdog.changed(),), timeout=max(0.0, next_s - self._boottime_s()))

    async def _stay_alone(self, row: Agent) -> None:
        """Run without a lease's end, also for the watchdog, while no other agent can get the work.

        Returns when that may change.
        """
        watchdog_changed = self._watchdog.changed()
        self.bound = False  # at once: until the watchdog answers, it is unknown whether it has the change
        grace_s = self._table_grace_s
        if not await self._watchdog.renew(FOREVER, row.epoch, grace_s):
            await asyncio.wait((watchdog_changed,), timeout=RETRY_S)
            return
        self.lessee.start_alone(row.epoch)
        self._changed.notify()
        while not watchdog_changed.done():
            changed = self._replica.changed_if()
            rows = self._replica.table.rows.agents
            if list(rows.values()) != [row] or not self._replica.leads or self._table_grace_s != grace_s:
                return
            await asyncio.wait((changed, watchdog_changed), return_when=asyncio.FIRST_COMPLETED)

    async def _end_alone(self) -> None:
        """End the time alone: running work has the time of one lease to get its first one, also for the watchdog."""
        now_s = self._boottime_s()
        self.lessee.end_alone(now_s, self._ttl_s)
        if not self.bound:
            self.bound = await self._watchdog.bind(now_s + self._ttl_s)
            self._changed.notify()

    async def _request(self, row: Agent) -> Grant | None:
        """Request a lease from the leader. Return it if it is valid, else None."""
        stopping = tuple(sorted(filter(self.is_stopping, self._stops)))
        request = AskLease(self._agent, row.epoch, secrets.randbits(63), stopping)
        leader = self._replica.driver.node.leader
        self.lessee.record_request(request.nonce, self._boottime_s())
        try:
            if leader == self._replica.driver.node.id:
                async with asyncio.timeout(TIMEOUT_S):
                    granted = await self._grant(request)
            else:
                granted = await self._calls.request(leader, request, Granted, timeout_s=TIMEOUT_S)
        except (Refusal, TimeoutError) as error:
            log.debug("received no lease", extra={"leader": leader, "error": str(error)})
            return None
        self._stops = frozenset(granted.stops)  # valid even without a valid lease: a stop is never taken back
        self._changed.notify()
        grant = Grant(granted.ttl_ms / 1000, granted.epoch, granted.commit, granted.stop_ms / 1000)
        until_s = self.lessee.end_with_s(request.nonce, grant)
        if until_s is None or not self.bound:
            return None
        if not await self._watchdog.renew(until_s, grant.epoch, grant.stop_s):
            return None  # the work would not be stopped in time if this agent died
        is_valid = self.lessee.record_grant(request.nonce, grant)
        self._changed.notify()
        return grant if is_valid else None

    # -- the leader's side -------------------------------------------------------------------------------------------

    async def _serve(self, sender: Sender, request: AskLease) -> Granted:
        granted = await self._grant(request)
        if self._replica.table.assigned.get(request.agent):
            self._replica.update_learner(sender.node)  # it starts nothing until it has applied the grant's commit index
        return granted

    async def _grant(self, request: AskLease) -> Granted:
        """Return a grant. Raises Refusal if the agent gets no lease."""
        lessor = self._current()
        if lessor is None:
            raise _no_leader()
        lessor.record_request(request.agent, request.epoch, self._boottime_s())
        await self._replica.caught_up()  # needs a new round of heartbeats
        row = self._replica.table.rows.agents.get(request.agent)
        stops = self._stops_for(lessor, request)
        if self._current() is not lessor or not lessor.may_grant(row, request.epoch):
            raise Refusal("no_lease", f"{request.agent} gets no lease for epoch {request.epoch}", 409)
        terms = self._replica.table.rows.leases.terms
        commit = self._replica.driver.node.committed
        return Granted(terms.ttl_ms, request.epoch, commit, stops, terms.stop_ms)

    def _stops_for(self, lessor: Lessor, request: AskLease) -> tuple[AttemptKey, ...]:
        """Return the attempts that a grant names.

        An ignored stop costs the lease only if the lease's end would stop the attempt.
        """
        agent = request.agent
        epoch = request.epoch
        stops = {
            (run.id, instance.plan.name, attempt.number): (instance, attempt)
            for run, instance, attempt in attempts_to_stop(self._replica.table, agent)[:STOPS_MAX]
        }
        ending = {key for key, rows in stops.items() if _ends_with_lease(*rows, epoch)}
        overdue = lessor.record_stops(agent, epoch, ending - set(request.stopping), self._boottime_s())
        if overdue:
            log.warning(
                "an agent does not confirm the attempts that it must stop: it gets no lease",
                extra={"agent": agent, "epoch": epoch, "attempts": sorted(overdue)},
            )
        return tuple(stops)

    async def _assume_stopped(self, command: c.AssumeStopped) -> Declared:
        """Propose an operator's statement once the agent can start nothing more (P3). Raises Refusal."""
        lessor = self._current()
        agent = command.agent
        epoch = command.epoch
        if lessor is None:
            raise _no_leader()
        rho = self._replica.table.rows.leases.terms.rho_permille / 1000
        end_s = lessor.starts_end_s(agent, epoch, rho, self._boottime_s())
        while agent != self._agent and lessor.starts_end_s(agent, epoch, rho, self._boottime_s()) == end_s:
            if self._current() is not lessor:
                raise _no_leader()
            if self._boottime_s() >= end_s:
                lessor.refuse(agent, epoch)
                applied = await self._replica.propose_in_term(command, self._term)
                row = self._replica.table.rows.agents.get(agent)
                if applied.ok or row is None or row.lost:
                    return Declared(applied.index)
                break  # it has returned with another epoch
            await asyncio.sleep(RETRY_S)
        text = f"agent {agent} is responding, so its tasks may be running; stop its host, or drain the agent instead"
        raise Refusal("agent_responds", text, 409)

    def _current(self) -> Lessor | None:
        """Return the lessor of this term. None: this agent does not lead."""
        if not self._replica.leads:
            self._lessor = None
        elif self._lessor is None or self._term != self._replica.term:
            self._term = self._replica.term
            self._lessor = Lessor(self._boottime_s())
        return self._lessor

    async def _declare_losses_forever(self) -> None:
        """Propose the loss of agents whose work cannot be running any more."""
        while True:
            leader_changed = self._replica.leader_changed()
            lessor = self._current()
            wait_s = CHECK_MAX_S
            loss_s = self._loss_s()  # also as a follower, which may lead later
            if lessor is not None:
                rows = self._replica.table.rows.agents
                now_s = self._boottime_s()
                for agent, epoch in lessor.lost_agents(rows.values(), loss_s, now_s):
                    if self._current() is lessor:
                        await self._declare_lost(agent, epoch)
                due_s = lessor.due_s(rows.values(), loss_s)
                lessor.forget(rows)
                wait_s = CHECK_MAX_S if due_s is None else min(CHECK_MAX_S, max(RETRY_S, due_s - now_s))
            await asyncio.wait((leader_changed,), timeout=wait_s)

    async def _declare_lost(self, agent: str, epoch: int) -> None:
        log.warning("an agent is lost; its work may run on other agents", extra={"agent": agent, "epoch": epoch})
        try:
            await self._replica.propose_in_term(c.AgentLost(self._replica.clock_ms(), agent, epoch), self._term)
        except Refusal as refusal:
            log.warning("the loss of an agent is not accepted yet", extra={"agent": agent, "error": refusal.message})


def _no_leader() -> Refusal:
    return Refusal("no_leader", "this agent is not the leader", 503, retry_after_s=1)


def _ends_with_lease(instance: Instance, attempt: Attempt, epoch: int) -> bool:
    return attempt.epoch == epoch and not instance.outlives_loss
