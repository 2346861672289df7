"""The leader's loop that starts continuous jobs and jobs with `trigger.success` (docs/design/triggered.md)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from agent.errors import Refusal
from agent.leader.schedules.scheduler import WAIT_MAX_S, wait_for
from agent.replication.replica import Replica
from agent.runtable.commands import StartTriggered, SubmitRun
from agent.runtable.handlers.submission import room_for_schedules
from agent.runtable.indexes.change_list import Follower
from agent.runtable.runs import namespace_room
from agent.runtable.table import Table
from agent.runtable.ticks import triggered
from agent.store.errors import BlobError

log: Final = logging.getLogger(__name__)

AT_ONCE: Final = 32  # runs that are made and proposed together
RETRY_MS: Final = 5_000  # after a job could not get its run
OBSTACLE_CHARACTERS_MAX: Final = 500

MakeRun = Callable[[str, str], Awaitable[SubmitRun]]
"""Returns the next run of a project's job, with everything it needs on disk. Raises Refusal, BlobError."""


async def run_triggered(replica: Replica, make: MakeRun) -> None:
    """Start the triggered jobs that are due while this agent leads. Ends when cancelled."""
    starter = _Starter(replica, make)
    while True:
        changed = replica.changed_if(starter.has_news)
        if not replica.leads_in_time:
            await asyncio.shield(changed)
        elif wait_s := await starter.step(replica.term):
            await wait_for(changed, wait_s)


class _Starter:
    """The jobs that are due or will be, by time. All of it is derived from the table."""

    def __init__(self, replica: Replica, make: MakeRun) -> None:
        self._replica = replica
        self._make = make
        self._follower = Follower()
        self._seen = 0
        self._due_ms: dict[str, int] = {}

    def has_news(self) -> bool:
        return self._replica.leads and self._replica.table.triggers.count != self._seen

    async def step(self, term: int) -> float:
        """Start some of the due jobs, and return the seconds until the next one is due."""
        self._read(self._replica.table)
        now_ms = self._replica.clock.now_ms()
        due = sorted((at_ms, path) for path, at_ms in self._due_ms.items() if at_ms <= now_ms)[:AT_ONCE]
        if not due:
            return min([WAIT_MAX_S, *((at_ms - now_ms) / 1000 for at_ms in self._due_ms.values())])
        for _at_ms, path in due:
            self._due_ms[path] = now_ms + RETRY_MS  # a start changes the row, which replaces this time
        await asyncio.gather(*(self._try(path, term) for _at_ms, path in due))
        return 0

    def _read(self, table: Table) -> None:
        self._seen = table.triggers.count
        paths = self._follower.take(table.triggers)
        if paths is None:
            self._due_ms.clear()
        for path in table.rows.triggered if paths is None else paths:
            at_ms = triggered.due_ms(table, path)
            if at_ms is None:
                self._due_ms.pop(path, None)
            else:
                self._due_ms[path] = at_ms

    async def _try(self, path: str, term: int) -> None:
        try:
            if command := await self._command(path):
                await self._replica.propose_in_term(command, term)
        except (Refusal, BlobError) as error:
            log.warning("a triggered job has to wait", extra={"job": path, "error": str(error)})
        except Exception:  # an error in one job must not stop the others
            log.exception("a triggered job could not be started", extra={"job": path})

    async def _command(self, path: str) -> StartTriggered | None:
        """Return the command that starts a job or records why it cannot start, or None if there is nothing new."""
        table = self._replica.table
        if triggered.due_ms(table, path) is None:
            return None
        project, _, name = path.partition("/")
        job = table.rows.jobs[project][name]
        known = table.rows.triggered[path].obstacle
        run = None
        obstacle = _why_no_room(table, project, job.namespace)
        try:
            run = None if obstacle else await self._make(project, name)
        except Refusal as refusal:
            if refusal.status >= 500 or refusal.status == 429:
                raise
            obstacle = refusal.message[:OBSTACLE_CHARACTERS_MAX]
        if run is None and obstacle == known:
            return None
        return StartTriggered(self._replica.clock.now_ms(), project, name, job.spec, run, obstacle)


def _why_no_room(table: Table, project: str, namespace: str) -> str:
    if not room_for_schedules(table):
        return "the run table is full; see `prime cluster limits`"
    if not namespace_room.room(table, project, namespace):
        return namespace_room.why_no_room(project, namespace)
    return ""
