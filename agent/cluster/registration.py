"""The registration of this agent in the run table: proposes its row and keeps it up to date."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from agent.cluster.connections import removed
from agent.errors import AgentStopped, Refusal
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS
from agent.runtable.rows.agent_rows import Agent
from agent.util.clock import loop_time
from agent.util.ids import AttemptKey

log = logging.getLogger(__name__)

RETRY_S: Final = 0.5
LEAVE_S: Final = 30.0  # how long a removed agent that does not lead keeps running for the others
# Fields of the row that the agent itself reports.
REPORTED: Final = (
    "address",
    "http",
    "slots",
    "executors",
    "version",
    "node",
    "labels",
    "level",
    "unfenceable",
    "adoptable",
)
DROPPED_BY_OLD_RULES: Final = ("election_ms", "memory_bytes")  # also reported, but a table of an early level lacks them


class AgentRegistration:
    """The proposer of this agent's row: after its start, after changes, and after it was declared lost."""

    def __init__(
        self,
        replica: Replica,
        describe: Callable[[], Agent],
        settled: Callable[[int], bool],
        is_removed: Callable[[], Awaitable[bool]],
        finished: Callable[[], Collection[AttemptKey]] = tuple,
    ) -> None:
        """Create the registration.

        Args:
            describe: returns this agent's current row.
            settled: whether all work of this epoch and earlier ones has ended.
            is_removed: whether the leader no longer counts this agent as a member.
            finished: returns the attempts of the lost epoch whose work ended by itself.
        """
        self._replica = replica
        self._describe = describe
        self._settled = settled
        self._is_removed = is_removed
        self._finished = finished
        self._check = asyncio.Event()

    def changed(self) -> None:
        """Check again, because the result of `describe` or `settled` has changed."""
        self._check.set()

    def work_ended(self) -> None:
        """Check again if an agent is lost, because the result of `settled` may have changed."""
        if any(row.lost for row in self._replica.table.rows.agents.values()):
            self._check.set()

    @property
    def problem(self) -> str | None:
        """Why this agent accepts no work. None: it accepts work."""
        rows = self._replica.table.rows
        me = self._describe().id
        row = rows.agents.get(me)
        if me in rows.removed:
            return "this agent was removed from its cluster"
        if row is None or not self._is_current(row):
            return "this agent is not registered in the cluster yet"
        return (
            "the cluster considers this agent lost; it will stop its remaining tasks and rejoin" if row.lost else None
        )

    async def run_forever(self) -> None:
        """Keep the row up to date. Ends when cancelled.

        Raises AgentStopped once this agent was removed, or if it is too old for the others.
        """
        while True:
            self._check.clear()
            changed = self._replica.changed_if()
            await self._leave_if_removed()
            row = self._replica.table.rows.agents.get(self._describe().id)
            if self._should_register(row):
                await self._register(row.epoch if row is not None and row.lost else None)
            look = asyncio.ensure_future(self._check.wait())
            try:
                await asyncio.wait((changed, look), return_when=asyncio.FIRST_COMPLETED)
            finally:
                look.cancel()

    def _should_register(self, row: Agent | None) -> bool:
        if row is not None and row.lost:
            return self._settled(row.epoch)
        return row is None or not self._is_current(row)

    async def _leave_if_removed(self) -> None:
        """Stop this agent if it was removed, but only when the others can do without it.

        Its vote may be needed for the change that removes it.
        """
        me = self._describe().id
        if me not in self._replica.table.rows.removed:
            return
        if self._describe().ephemeral:
            raise removed(me)
        log.warning("this agent was removed from its cluster", extra={"agent": me})
        until_s = loop_time() + LEAVE_S
        driver = self._replica.driver
        while driver.node.id in driver.node.config.members:
            leads = driver.node.leader == driver.node.id
            if not leads and (await self._is_removed() or loop_time() > until_s):
                break
            await asyncio.wait((self._replica.leader_changed(), self._replica.changed()), timeout=RETRY_S)
        raise removed(me)

    def _is_current(self, row: Agent) -> bool:
        me = self._describe()
        names = (*REPORTED, *DROPPED_BY_OLD_RULES) if self._replica.is_recent else REPORTED
        return all(getattr(row, name) == getattr(me, name) for name in names)

    async def _register(self, clean_of: int | None) -> None:
        """Propose the row once; failures are tried again later.

        clean_of: the lost epoch whose work has ended, if any.
        """
        finished = () if clean_of is None else tuple(self._finished())
        command = c.AgentUp(self._replica.clock_ms(), self._describe(), clean_of is not None, clean_of or 0, finished)
        try:
            applied = await self._replica.propose(command)
        except Refusal as refusal:
            log.info("this agent is not registered yet", extra={"error": refusal.message})
            self._check_later()
            return
        if applied.code == "older_level":
            raise AgentStopped(f"the cluster does not accept this agent: {REFUSALS[applied.code]}")
        if not applied.ok:
            log.warning("the cluster does not accept this agent", extra={"code": applied.code})
            self._check_later()

    def _check_later(self) -> None:
        asyncio.get_running_loop().call_later(RETRY_S, self._check.set)
