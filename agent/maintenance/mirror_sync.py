"""The mirror's work on an agent: the leader writes the database, and the others check how far it is.

Every agent checks for itself, because no agent may prune runs that the database lacks (P5). Its own knowledge is also
valid while there is no leader, and right after it becomes the leader.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace
from functools import partial
from typing import Final

from agent.replication.replica import Replica
from agent.store.errors import MirrorError
from agent.store.history.history import START, Position
from agent.store.mirror import mirror as database
from agent.store.mirror.fencing import Owner, Writer
from agent.util.clock import loop_time
from consensus.ready import Role

log = logging.getLogger(__name__)

CHECK_S: Final = 10.0
LAG_COUNTED_MAX: Final = 10_000  # finished runs that the database lacks; larger numbers are shown as this one


class Mirroring:
    """The driver of a mirror, according to this agent's role."""

    def __init__(self, replica: Replica, mirror: database.Mirror, *, check_s: float = CHECK_S) -> None:
        """check_s: time between checks of an agent that does not lead, or whose database another agent writes."""
        self._replica = replica
        self._mirror = mirror
        self._check_s = check_s
        self._last_behind: int | None = None  # number of missing runs at this agent's last check

    def status(self) -> database.MirrorStatus:
        """Return the state of the database.

        The leader counts missing runs at each call, because its last step did not know later ones. Other agents return
        the number from their last check: they do not know what was written since, and do not wait for the database.
        """
        status = self._mirror.status()
        return replace(status, behind=self._count() if self._replica.leads else self._last_behind)

    def _count(self) -> int | None:
        """Return the number of finished runs that the database lacks. None: unknown."""
        watermark = self._mirror.status().watermark
        if watermark is None:
            return None
        waiting = self._replica.history.tail(watermark, 0, count_limit=LAG_COUNTED_MAX).behind
        return waiting + len(self._replica.history_writer.runs)

    def mirrored(self) -> Position:
        """Return the position up to which the database has the history. Later runs must be kept."""
        return self._mirror.status().watermark or START

    async def run_forever(self) -> None:
        """Write the history to the database while this agent leads (P5). Ends when cancelled."""
        while True:
            if self._replica.leads:
                await self._lead(self._replica.term)
            else:
                await self._check_until_leader()

    async def _check_until_leader(self) -> None:
        """Check at intervals. Returns when this agent leads."""
        check_at_s = 0.0
        while not self._replica.leads:
            leader_changed = self._replica.leader_changed()
            changed = self._replica.changed()
            left_s = check_at_s - loop_time()
            if left_s <= 0:
                await self._check()
                check_at_s = loop_time() + self._check_s
                continue
            # An elected agent leads once it has applied an entry of its own term.
            elected = self._replica.driver.node.role is Role.LEADER
            await asyncio.wait(
                (leader_changed, changed) if elected else (leader_changed,),
                timeout=left_s,
                return_when="FIRST_COMPLETED",
            )

    def _writer(self, term: int) -> Writer:
        rows = self._replica.table.rows
        # A clock correction leaves this sum unchanged, and a later restore raises it.
        owner = Owner(rows.cluster, rows.generation_ms + rows.generation_set_back_ms)
        return Writer(owner, rows.generation, term)

    async def _check(self) -> None:
        earlier_error = self._mirror.status().last_error
        try:
            await asyncio.to_thread(self._mirror.read_watermark, self._writer(self._replica.term))
            self._last_behind = self._count()
        except MirrorError as error:
            if earlier_error is None:
                log.warning("the database cannot be checked", extra={"error": str(error)})

    async def _lead(self, term: int) -> None:
        """Write until this agent no longer leads in that term, or a later writer has taken the database."""
        writing = asyncio.create_task(self._write(term), name="mirror writes")
        try:
            while self._leads(term) and not writing.done():
                await asyncio.wait((self._replica.leader_changed(), writing), return_when=asyncio.FIRST_COMPLETED)
        finally:
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)
        if not writing.cancelled():
            writing.result()
            log.warning("a later leader writes the database", extra={"database": self._mirror.name, "term": term})
            if self._leads(term):
                await asyncio.wait((self._replica.leader_changed(),), timeout=self._check_s)

    def _leads(self, term: int) -> bool:
        return self._replica.leads and self._replica.term == term

    async def _write(self, term: int) -> None:
        """Write the history. Returns if a writer with a later term owns the database."""
        await self._replica.history_settled()  # otherwise the database may be ahead of it
        wake = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            waking = group.create_task(self._wake(wake))
            await database.run(self._mirror, self._replica.history, wake, partial(self._writer, term))
            waking.cancel()

    async def _wake(self, wake: asyncio.Event) -> None:
        """Set `wake` after each write to the history."""
        while True:
            changed = self._replica.history_writer.written()
            wake.set()
            await asyncio.shield(changed)
