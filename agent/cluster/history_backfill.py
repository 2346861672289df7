"""Backfill of the history: fetches runs that ended while this agent received a snapshot instead of the log.

An agent that lacks finished runs requests those after a position. It stores each part in one transaction with the note
that the part is no longer missing, so a crash costs only the part in transit. An agent sends only runs that it has. It
also reports those that it does not have, because they were pruned or are missing there too. If no member has a run, it
is lost. That is recorded and logged.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.store.errors import HistoryError
from agent.store.history.history import HistoryBatch, HistoryGap, Position, StoredRun
from transport.frames import Lane

log = logging.getLogger(__name__)

PART_BYTES: Final = 256 * 1024
ASK_S: Final = 10.0
LOOK_S: Final = 1.0  # between rounds without progress


class AskHistory(Request, frozen=True):
    """Request for the runs that ended after a position, up to a log index."""

    after: Position
    up_to_index: int


class HistoryPart(Response, frozen=True):
    """See `store.history.Part`."""

    rows: tuple[StoredRun, ...]
    complete: Position
    resumes: Position | None


class HistoryBackfill:
    """Both sides for one agent: fills the gaps in its history, and sends other agents what they lack."""

    def __init__(self, replica: Replica, calls: Calls) -> None:
        """Serve the requests of other agents from now on."""
        self._replica = replica
        self._calls = calls
        self._source = 0  # the node that sent the last part
        self._unavailable: HistoryGap | None = None  # the gap that no agent could fill in the last round
        calls.serve(AskHistory, self._serve)

    @property
    def missing_count(self) -> int:
        """Number of missing ranges; 0 means complete. An agent without a table yet lacks everything, and returns 1."""
        return len(self._replica.history.missing) if self._replica.applied_index else 1

    # -- sending -----------------------------------------------------------------------------------------------------

    async def _serve(self, _sender: Sender, request: AskHistory) -> HistoryPart:
        up_to_index = min(request.up_to_index, self._replica.history_index)
        try:
            part = await asyncio.to_thread(self._replica.history.part, request.after, up_to_index, PART_BYTES)
        except HistoryError as error:
            raise Refusal("unavailable", str(error), 503) from error
        return HistoryPart(tuple(part.rows), part.complete, part.resumes)

    # -- fetching ----------------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Fetch missing runs, the oldest first, part by part. Ends when cancelled."""
        while True:
            changed = self._replica.changed_if(self._due)
            missing = self._due()
            if not missing:
                await asyncio.shield(changed)
                continue
            progress = [await self._fetch(gap) for gap in missing]
            if not self._due():
                log.info("the history is complete")
            elif not any(progress):
                await asyncio.sleep(LOOK_S)

    def _due(self) -> list[HistoryGap]:
        """Return the gaps that are final: the snapshot for which they were recorded has replaced the log."""
        return [gap for gap in self._replica.history.missing if gap.to[0] <= self._replica.applied_index]

    async def _fetch(self, gap: HistoryGap) -> bool:
        """Fetch the next part of a gap. Return whether the gap became smaller."""
        others = self._others()
        resumes: list[Position] = []
        for node in others:
            part = await self._request_part(node, gap)
            if part is None:
                continue
            if part.complete > gap.after:
                if await self._take(node, gap, part):
                    return True
            elif part.resumes is not None:
                resumes.append(part.resumes)
        if len(resumes) < len(others):
            return False  # an agent that did not respond may have it
        if self._unavailable != gap:  # check twice: an agent may have got it from one that has pruned it since
            self._unavailable = gap
            return False
        await self._give_up(gap, min(resumes, default=gap.to))
        return True

    def _others(self) -> list[int]:
        """Return the other durable members in the order to ask: first the sender of the last part, the leader last."""
        node = self._replica.driver.node
        rows = self._replica.table.rows.agents.values()
        others = node.config.members - {node.id, *(row.node for row in rows if row.ephemeral)}
        return sorted(others, key=lambda member: (member != self._source, member == node.leader, member))

    async def _request_part(self, node: int, gap: HistoryGap) -> HistoryBatch | None:
        """Return the next part from a node. None: it did not respond."""
        request = AskHistory(gap.after, gap.to[0])
        try:
            response = await self._calls.request(node, request, HistoryPart, timeout_s=ASK_S, lane=Lane.BULK)
        except Refusal as refusal:
            log.debug("an agent has not sent its history", extra={"node": node, "error": refusal.message})
            return None
        return HistoryBatch(response.rows, min(response.complete, gap.to), response.resumes)

    async def _take(self, node: int, gap: HistoryGap, part: HistoryBatch) -> bool:
        fill = partial(self._replica.history.fill, gap.after, part, self._replica.settled_ms())
        try:
            await self._replica.history_writer.write(fill)
        except HistoryError as error:
            log.warning("history from another agent was not stored", extra={"node": node, "error": str(error)})
            return False
        self._source = node
        return True

    async def _give_up(self, gap: HistoryGap, resumes: Position) -> None:
        to = min(resumes, gap.to)
        log.warning("no agent has these finished runs", extra={"after": gap.after, "up_to": to})
        await self._replica.history_writer.write(partial(self._replica.history.give_up, gap.after, to))
