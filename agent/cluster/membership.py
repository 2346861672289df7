"""The leader's membership controller: carries out the autopilot's steps, one at a time."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

import msgspec

from agent.cluster import autopilot
from agent.cluster.autopilot import ClusterView
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.util.clock import loop_time
from consensus.configuration import ConfChange, ConfChangeKind
from consensus.messages import NONE
from consensus.node import Status

log = logging.getLogger(__name__)

LOOK_S: Final = 0.5
DELAYED_LOOKS: Final = 3  # a delayed learner has kept up if it has the log of so many checks ago
ASK_S: Final = 2.0
COMPLETE_S: Final = 3.0  # for the receiver to check whether it lacks something
COMPLETE_FOR_S: Final = 10.0  # after that the agent is asked again
TRANSFER_S: Final = 5.0
UNREACHABLE_S: Final = 2.0
NOTICE_S: Final = 15.0  # how long a member counts as leaving after the last request for its hand-over


class AskComplete(Request, frozen=True):
    """Request whether the receiver lacks blobs or history that the table references up to this index."""

    index: int


class Complete(Response, frozen=True):
    """lacks: the number of missing items; 0 means that the agent may vote."""

    lacks: int


class AskSeen(Request, frozen=True):
    """Request for the leader's view of the members."""


class Contact(msgspec.Struct, array_like=True, frozen=True):
    """One member as the leader sees it.

    match: how much of the log it has. silent_ms: time since the last contact. ahead_ms: how far its clock is ahead of
    the cluster's time; None: unknown.
    """

    node: int
    match: int
    silent_ms: int
    ahead_ms: int | None = None


class MemberContacts(Response, frozen=True):
    """The leader's view of the members. last: the end of its log."""

    last: int
    contacts: tuple[Contact, ...]


class AskTransfer(Request, frozen=True):
    """Request to transfer the lead to this member."""

    to: int


class Transferring(Response, frozen=True):
    """Confirmation that the transfer has begun. It succeeds if the member is reachable."""


@dataclass(slots=True)
class Notice:
    """The notice that a member is about to leave. index: up to which the others must have the data; 0 = not chosen."""

    until_s: float = float("-inf")
    index: int = 0


@dataclass(slots=True)
class _Track:
    """What this leader has observed about a node. Times are seconds of the loop's clock."""

    contact_s: float
    behind_s: float  # when it last lagged behind the log
    complete_s: float = float("-inf")  # when it last reported that it lacks nothing
    notice: Notice = field(default_factory=Notice)


class MembershipController:
    """The manager of the cluster's members, active while this agent leads."""

    def __init__(
        self,
        replica: Replica,
        calls: Calls,
        lacks: Callable[[], int],
        counted: Callable[[int], Awaitable[None]],
        *,
        bound: Callable[[], bool] = lambda: True,
        has_room: Callable[[], bool] = lambda: True,
        just_left: Callable[[], frozenset[int]] = frozenset,
    ) -> None:
        """Create the controller.

        Args:
            lacks: returns how many blobs and history ranges this agent lacks.
            counted: waits until that was counted from a table at the given index.
            bound: whether this agent's work ends with its lease, even without this agent.
            has_room: whether its disk has space. For other agents the leader uses the slots in the table.
            just_left: returns the members that have announced their stop, and may not count as silent yet.
        """
        self._replica = replica
        self._calls = calls
        self._tracks: dict[int, _Track] = {}
        self._term = 0
        self._announced = (0, frozenset[int]())  # the term and its unreachable members, as the planner knows them
        self._last_indexes = deque([0], maxlen=DELAYED_LOOKS)  # the end of the log at the last checks
        self._lacks = lacks
        self._counted = counted
        self._bound = bound
        self._has_room = has_room
        self._just_left = just_left
        calls.serve(AskComplete, self._complete)
        calls.serve(AskSeen, self._serve_seen)
        calls.serve(AskTransfer, self._serve_transfer)

    async def _complete(self, _sender: Sender, request: AskComplete) -> Complete:
        """Respond to the leader. An agent without a table yet cannot know what it lacks, so it must have that first."""
        try:
            async with asyncio.timeout(COMPLETE_S):
                await self._counted(request.index)
        except TimeoutError:
            return Complete(max(1, self._lacks()))
        return Complete(self._lacks())

    async def run_forever(self) -> None:
        """Check the members at intervals. Ends when cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._check_learners_forever(), name="completeness")  # a silent agent delays no check
            while True:
                if self._replica.leads:
                    await self.check()
                await asyncio.sleep(LOOK_S)

    async def transfer(self, to: int) -> None:
        """Transfer the lead to a voter. Returns once it leads. Raises Refusal("no_leader", "not_transferred")."""
        driver = self._replica.driver
        until_s = loop_time() + self._replica.patience_s(TRANSFER_S)
        if driver.node.leader == driver.node.id:
            driver.transfer(to)
        else:
            await self._calls.request(driver.node.leader, AskTransfer(to), Transferring, timeout_s=ASK_S)
        while driver.node.leader != to:
            leader_changed = self._replica.leader_changed()
            if loop_time() > until_s:
                text = "the target agent did not become the leader, because it is unreachable or lagging"
                raise Refusal("not_transferred", text, 409)
            await asyncio.wait((leader_changed,), timeout=LOOK_S)

    async def _serve_transfer(self, _sender: Sender, request: AskTransfer) -> Transferring:
        if not self._replica.leads:
            raise Refusal("no_leader", "this agent is not the leader", 503, retry_after_s=1)
        self._replica.driver.transfer(request.to)
        return Transferring()

    def give_notice(self, node: int) -> tuple[Notice, ClusterView]:
        """Count a member as leaving for a while, and return the members. Only the leader may call it."""
        now_s = loop_time()
        status = self._replica.driver.status()
        if status.term != self._term:
            self._note(status)
        track = self._tracks.get(node, _Track(now_s, now_s))
        track.notice = Notice(now_s + NOTICE_S, track.notice.index if now_s < track.notice.until_s else 0)
        return track.notice, self._view(status)

    def unreachable(self) -> frozenset[int]:
        """Return members without recent contact to this leader: work assigned to them would wait for their lease.

        They include those that have not responded in this term, such as the leader whose end caused the election.
        """
        now_s = loop_time()
        status = self._replica.driver.status()
        tracks = self._tracks if status.term == self._term else {}
        silent = frozenset(node for node, track in tracks.items() if now_s - track.contact_s > UNREACHABLE_S)
        unheard = {node for node, progress in status.progress.items() if not progress.match and node != status.id}
        return silent | unheard | self._just_left()

    async def seen(self) -> MemberContacts | None:
        """Return the leader's view of the members. None: the leader does not respond."""
        leader = self._replica.driver.node.leader
        try:
            if leader == self._replica.driver.node.id:
                return self._seen()
            return await self._calls.request(leader, AskSeen(), MemberContacts, timeout_s=ASK_S)
        except Refusal:
            return None

    async def is_reachable(self, node: int) -> bool:
        """Whether the leader had recent contact to this member."""
        seen = await self.seen()
        return seen is not None and any(
            contact.node == node and contact.silent_ms < 1000 * UNREACHABLE_S for contact in seen.contacts
        )

    async def is_removed(self) -> bool:
        """Whether another agent leads and no longer counts this one as a member."""
        node = self._replica.driver.node
        seen = await self.seen() if node.leader not in (NONE, node.id) else None
        return seen is not None and bool(seen.contacts) and all(contact.node != node.id for contact in seen.contacts)

    async def _serve_seen(self, _sender: Sender, _request: AskSeen) -> MemberContacts:
        return self._seen()

    def _seen(self) -> MemberContacts:
        """Return this leader's view. Raises Refusal if this agent does not lead."""
        if not self._replica.leads:
            raise Refusal("no_leader", "this agent is not the leader", 503)
        now_s = loop_time()
        status = self._replica.driver.status()
        contacts = [
            Contact(
                node,
                progress.match,
                round(1000 * (now_s - self._tracks[node].contact_s)),
                self._replica.clock.members_ms.get(node),
            )
            for node, progress in sorted(status.progress.items())
            if node in self._tracks
        ]
        return MemberContacts(self._replica.driver.node.last_index, tuple(contacts))

    async def check(self) -> None:
        """Note the members' contacts and take the next step to the target membership. Only the leader may call it."""
        status = self._replica.driver.status()
        self._note(status)
        if (seen := (status.term, self.unreachable())) != self._announced:
            self._announced = seen
            self._replica.notify_changed()
        view = self._view(status)
        step = autopilot.next_step(view)
        if isinstance(step, autopilot.Transfer):
            own = view.agents.get(status.id)
            reason = "it was removed" if own is None else "it is leaving" if own.leaving else "its disk is full"
            log.info("transferring the lead", extra={"to": self._replica.name_of(step.to), "reason": reason})
            self._replica.driver.transfer(step.to)
        elif step is not None and self._may_change(step):
            changes = [f"{change.kind.name} {self._replica.name_of(change.node)}" for change in step.changes]
            log.info("the members change", extra={"change": changes})
            try:
                self._replica.driver.change_members(step)
            except Refusal as refusal:
                log.info("the change of members has to wait", extra={"error": refusal.message})
        else:
            await self._forget(view)

    def _note(self, status: Status) -> None:
        """Record the contacts since the last check. A new leader has had no contacts, so it counts from now."""
        now_s = loop_time()
        if status.term != self._term:
            self._term = status.term
            self._tracks = {}
        delayed = self._replica.driver.node.delayed_learners
        for node, progress in status.progress.items():
            track = self._tracks.setdefault(node, _Track(now_s, now_s))
            if progress.recent_active or node == status.id:
                track.contact_s = now_s
            expected = self._last_indexes[0] if node in delayed else self._last_indexes[-1]
            if progress.match < expected and node != status.id:
                track.behind_s = now_s
        self._last_indexes.append(self._replica.driver.node.last_index)
        for node in self._tracks.keys() - status.progress.keys():
            del self._tracks[node]

    async def _check_learners_forever(self) -> None:
        while True:
            if self._replica.leads:
                ephemeral = {row.node for row in self._replica.table.rows.agents.values() if row.ephemeral}
                learners = self._replica.driver.status().config.learners - ephemeral
                await asyncio.gather(
                    *(self._request_completeness(node) for node in learners if not self._is_complete(node))
                )
            await asyncio.sleep(LOOK_S)

    def _is_complete(self, node: int) -> bool:
        track = self._tracks.get(node)
        return track is not None and loop_time() - track.complete_s < COMPLETE_FOR_S

    async def _request_completeness(self, node: int) -> None:
        request = AskComplete(self._replica.applied_index)
        try:
            response = await self._calls.request(node, request, Complete, timeout_s=COMPLETE_S + ASK_S)
        except Refusal as refusal:
            log.debug("a learner does not respond", extra={"node": node, "error": refusal.message})
            return
        if node in self._tracks and response.lacks == 0:
            self._tracks[node].complete_s = loop_time()

    def _view(self, status: Status) -> ClusterView:
        now_s = loop_time()
        tolerated_s = self._replica.patience_s(0.0)  # a busy host keeps its vote for longer
        agents = {}
        for row in self._replica.table.rows.agents.values():
            track = self._tracks.get(row.node, _Track(now_s, now_s))
            complete = now_s - track.complete_s < COMPLETE_FOR_S + COMPLETE_S + ASK_S  # a new request may be open
            has_room = self._has_room() if row.node == status.id else row.slots > 0
            silent_s = max(0.0, now_s - track.contact_s - tolerated_s)
            kept_up_s = now_s - track.behind_s
            agents[row.node] = autopilot.AgentStatus(
                row.node, silent_s, kept_up_s, complete, has_room, row.ephemeral, now_s < track.notice.until_s
            )
        return ClusterView(
            status.id,
            status.config.voters.incoming,
            status.config.learners,
            agents,
            frozenset(
                node
                for node, track in self._tracks.items()
                if node not in agents and now_s - track.contact_s < autopilot.SILENT_S + tolerated_s
            ),
            status.config.joint,
        )

    def _may_change(self, change: ConfChange) -> bool:
        """Whether a change is allowed.

        New voters could decide without this agent, so its work must end with its lease (P3).
        """
        return self._bound() or not any(part.kind is ConfChangeKind.ADD_VOTER for part in change.changes)

    async def _forget(self, view: ClusterView) -> None:
        nodes = autopilot.removable(view)
        table = self._replica.table
        rows = [row for row in table.rows.agents.values() if row.node in nodes]
        rows = [row for row in rows if row.lost or not table.assigned.get(row.id)]  # a lease can last for hours
        for row in rows:
            log.warning("removing an agent that has been unreachable for an hour", extra={"agent": row.id})
            try:
                await self._replica.propose_in_term(c.AgentRemoved(self._replica.clock_ms(), row.id), self._term)
            except Refusal as refusal:
                log.info("the removal of an agent has to wait", extra={"agent": row.id, "error": refusal.message})
