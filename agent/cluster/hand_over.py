"""The hand-over of an agent's vote and data to the agents that remain, before its removal (docs/design/cluster.md)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from agent.cluster.autopilot import next_step, replacements
from agent.cluster.membership import MembershipController
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.cluster.value_replication import Values
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.store.errors import StoreError
from agent.util.text import listed

log = logging.getLogger(__name__)

AGAIN_S: Final = 1.0  # after a copy that has failed; it doubles
AGAIN_MAX_S: Final = 16.0
QUICK_S: Final = 0.5  # a response waits so long for the end of a copy
ASK_S: Final = 3.0
FULL: Final = "{} has a full disk or no slots, so it may lack data that the other voters have"


class AskHandOver(Request, frozen=True):
    """Request to the leader to continue the hand-over of a member."""

    node: int


class AskCopy(Request, frozen=True):
    """Request to fetch all data that the other agents had at a log index."""

    index: int


class AskLastCopies(Request, frozen=True):
    """Request whether the receiver has values that none of these nodes has taken."""

    nodes: tuple[int, ...]


class Progress(Response, frozen=True):
    """The state of a hand-over. waits: what is still to happen. warnings: what cannot be checked."""

    waits: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class HandOver:
    """This agent's part in hand-overs: as the leader, as an agent that remains, and as the one that leaves."""

    def __init__(
        self,
        replica: Replica,
        calls: Calls,
        membership: MembershipController,
        values: Values,
        fetch_blobs: Callable[[], Awaitable[None]],
    ) -> None:
        """fetch_blobs: fetches those that table and history reference, or raises StoreError."""
        self._replica = replica
        self._calls = calls
        self._membership = membership
        self._values = values
        self._fetch_blobs = fetch_blobs
        self._wanted_index = 1
        self._copied_index = 0
        self._wanted = asyncio.Event()
        self._copied = asyncio.Event()
        self._fetching = "the log"
        self._error = ""
        calls.serve(AskHandOver, self._lead)
        calls.serve(AskCopy, self._copy)
        calls.serve(AskLastCopies, self._last_copies)

    async def advance(self, node: int) -> Progress:
        """Begin or continue the hand-over of a member. It ends by itself unless this call is repeated."""
        return await self._ask(self._replica.driver.node.leader, AskHandOver(node), self._lead, 3 * ASK_S)

    async def _ask(
        self, node: int, request: Request, own: Callable[..., Awaitable[Progress]], timeout_s: float = ASK_S
    ) -> Progress:
        """Return the response of a member. own: responds if that is this agent."""
        if node == self._replica.driver.node.id:
            return await own(None, request)
        name = self._replica.name_of(node) if node else "a leader"
        try:
            return await self._calls.request(node, request, Progress, timeout_s=timeout_s)
        except Refusal:
            return Progress((f"a response from {name}",))

    async def _lead(self, _sender: Sender, request: AskHandOver) -> Progress:
        replica = self._replica
        node = request.node
        if not replica.leads:
            return Progress(("a response from the leader",))
        notice, view = self._membership.give_notice(node)
        lost = {row.node for row in replica.table.rows.agents.values() if row.lost}
        live = {one: agent for one, agent in view.agents.items() if agent.reachable and one not in lost}
        if node not in live or live[node].ephemeral:
            return Progress()
        if node in view.voters and (new := [one for one in replacements(view) if one.node in live and one.has_room]):
            names = [replica.name_of(one.node) + ("" if one.complete else " (still fetching data)") for one in new]
            return Progress((f"{listed(names)} to be promoted to voter",))
        if view.joint or next_step(view) is not None:
            return Progress(("a leader or voter change to finish",))
        notice.index = notice.index or replica.applied_index  # later data does not rely on a replaced voter
        remaining = tuple(sorted(one for one in view.voters & live.keys() if not live[one].leaving))
        able = [one for one in remaining if live[one].has_room] or remaining
        copies = await asyncio.gather(*(self._ask(one, AskCopy(notice.index), self._copy) for one in able))
        copies += (Progress(warnings=(FULL.format(replica.name_of(one)),)) for one in remaining if one not in able)
        if remaining and not any(one.waits for one in copies):
            copies.append(await self._ask(node, AskLastCopies(remaining), self._last_copies))
        return Progress(
            tuple(text for one in copies for text in one.waits), tuple(text for one in copies for text in one.warnings)
        )

    async def _last_copies(self, _sender: Sender, request: AskLastCopies) -> Progress:
        if size := sum(held.size for held in await self._values.unknown_to(request.nodes)):
            return Progress((f"space (disk or values-max) for {size} bytes of values that no other voter stores",))
        return Progress()

    async def _copy(self, _sender: Sender, request: AskCopy) -> Progress:
        if self._copied_index < request.index:
            self._wanted_index = max(self._wanted_index, request.index)
            self._wanted.set()
            self._copied.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(QUICK_S):
                    await self._copied.wait()
        if self._copied_index >= request.index:
            return Progress()
        name = self._replica.name_of(self._replica.driver.node.id)
        return Progress((f"{name} to fetch {self._fetching}" + (f" ({self._error})" if self._error else ""),))

    async def run_forever(self) -> None:
        """Fetch the cluster's data at the start, and for each hand-over. Ends when cancelled."""
        again_s = AGAIN_S
        while True:
            while self._copied_index >= self._wanted_index:
                self._copied.set()
                self._wanted.clear()
                await self._wanted.wait()
            try:
                self._copied_index = await self._fetch()
                self._error = ""
                again_s = AGAIN_S
            except StoreError as error:
                log.info("the cluster's data is not complete here yet", extra={"error": str(error)})
                self._error = str(error)
                await asyncio.sleep(again_s)
                again_s = min(2 * again_s, AGAIN_MAX_S)

    async def _fetch(self) -> int:
        """Fetch what the other agents have, and return the log index for which that holds. Raises StoreError."""
        replica = self._replica
        self._fetching = "the Raft log and run history"
        while replica.applied_index < self._wanted_index or replica.history.missing or not self._has_joined():
            await asyncio.wait((replica.changed(),), timeout=AGAIN_S)
        index = replica.applied_index
        if len(replica.table.rows.agents) > 1:
            self._fetching = "run outputs and files"
            await self._fetch_blobs()
            self._fetching = "large return values"
            await self._values.fetch_all()
        return index

    def _has_joined(self) -> bool:
        """Return whether this agent has the log up to its own join. Its first snapshot can be much older."""
        return any(row.node == self._replica.driver.node.id for row in self._replica.table.rows.agents.values())
