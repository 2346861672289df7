"""The search for attempts whose state is unknown: after a restart, an unanswered start, or the loss of another agent.

An attempt that was found continues. One that cannot be found or followed is ended, and its end is proven before it is
reported (P3).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.leases.interface import Guarded, LeaseGuard
from agent.leases.watchdog import fenceable, how_to_end
from agent.replication.replica import Replica
from agent.runtable.rows.messages import AnyMessage, Message
from agent.runtable.rows.model import Attempt, AttemptState, Reason
from agent.store.journal import JournalEntry
from agent.worker.attempt import EndNote, Intent, LocalAttempt, StartNote
from agent.worker.attempt_records import AttemptRecords
from agent.worker.engine_retry import retry_until_answered, until_stopped
from agent.worker.start.masked_secrets import UNKNOWN
from agent.worker.start.preparation import Preparer, Settings
from executors.base import Adoptable, Executor, Outcome, Started
from executors.errors import ExecutorError, Unsettled

log = logging.getLogger(__name__)

RESTARTED: Final = "the machine was restarted while it ran"


@dataclass(eq=False)
class AttemptFinder:
    """The finder of one worker's attempts."""

    replica: Replica
    records: AttemptRecords
    executors: Mapping[str, Executor]
    preparer: Preparer
    settings: Settings
    lease: LeaseGuard

    async def find_again(self, attempt: LocalAttempt, entry: JournalEntry) -> EndNote | None:
        """Find an attempt after a restart of the agent. Return None once it is found, else how it ended."""
        if entry.payload is None:
            return self.records.refused(attempt, entry)
        intent = msgspec.msgpack.decode(entry.payload, type=Intent)
        attempt.capability = intent.capability
        attempt.compiled = intent.compiled
        attempt.executor = intent.executor
        self.preparer.recall_masked(attempt, intent.masked_note)
        if entry.started is not None:
            attempt.started = msgspec.msgpack.decode(entry.started, type=StartNote)
        executor = self.executors[intent.executor]  # the agent starts only with all executors that its journal names
        await self.guard(attempt, executor, runs=True)
        same_boot = entry.boot_id == self.settings.boot_id
        not_after_s = entry.not_after_s if same_boot and entry.not_after_s is not None else float("-inf")
        absent = Message.STOPPED_BEFORE_START.coded()
        if not same_boot and executor.kind == "process" and not await self._has_state(attempt, executor):
            lost = Outcome(None, Reason.AGENT_LOST, RESTARTED, self._began_ms(attempt), facts={"lost": "abruptly"})
            return self.records.ended(attempt, lost)
        failed = await self.find(attempt, executor, not_after_s, absent)
        if failed is None:
            log.info("attempt found again", extra=attempt.fields())
        return failed

    async def _has_state(self, attempt: LocalAttempt, executor: Executor) -> bool:
        """Return whether the files of a local attempt have survived a restart of the machine.

        They are not synced, so without them the attempt may have begun all the same (P3).
        """
        try:
            return (
                await self._attach(executor, attempt.name, self.preparer.directory_of(attempt), float("-inf"))
                is not None
            )
        except ExecutorError:
            return False

    async def find(
        self,
        attempt: LocalAttempt,
        executor: Executor,
        not_after_s: float,
        absent: AnyMessage,
        reason: Reason = Reason.AGENT_LOST,
    ) -> EndNote | None:
        """Find an attempt whose start or state is unknown. Return None once it is found, else how it ended.

        absent, reason: the result for an attempt that never started.
        """
        try:
            found = await self._attach(executor, attempt.name, self.preparer.directory_of(attempt), not_after_s)
        except ExecutorError as error:
            return self.records.ended(attempt, await self.end_lost(attempt, executor, str(error)))
        if found is not None:
            await self.records.started(attempt, found)
            return None
        if attempt.started is None:
            return self.records.never_ran(attempt, reason, absent)
        lost = Message.VANISHED.coded()
        return self.records.ended(attempt, await self.end_lost(attempt, executor, lost))

    async def _attach(self, executor: Executor, name: str, directory: Path, not_after_s: float) -> Started | None:
        """Return the start of an attempt. None: as far as the engine knows, it has not started and never will.

        Raises every ExecutorError but Unsettled, after which it tries again.
        """
        is_over = self.settings.boottime_s() > not_after_s  # before the look, whose result may be old when it comes
        found = await retry_until_answered(executor.kind, lambda: executor.attach(name, directory))
        if found is not None or executor.absence_is_proof or is_over:
            return found
        await asyncio.sleep(max(0, not_after_s + 1 - self.settings.boottime_s()))
        return await retry_until_answered(executor.kind, lambda: executor.attach(name, directory))

    async def take_over(self, attempt: LocalAttempt) -> EndNote | None:
        """Take over an attempt that was assigned to another agent. Return None once it is found, else how it has ended.

        It is never started here, whatever is found (P3). If it is gone or never began, the table decides about a new
        attempt.
        """
        # Without a lease this agent is lost too: it returns, or another one takes the attempt over.
        while not await self.lease.fresh():
            await asyncio.shield(self.replica.changed())
        try:
            found = await retry_until_answered(attempt.executor, lambda: self._adopt(attempt))
        except ExecutorError as error:
            executor = self.executors[attempt.executor]
            return self.records.ended(attempt, await self.end_lost(attempt, executor, str(error)))
        if found is None:
            message = "its agent was lost, and the agent that took it over did not find it"
            return self.records.never_ran(attempt, Reason.AGENT_LOST, message)
        self.preparer.recall_masked(attempt, UNKNOWN if found.masked_note is None else found.masked_note)
        await self.records.started(attempt, found)
        log.info("attempt taken over", extra=attempt.fields())
        return None

    async def _adopt(self, attempt: LocalAttempt) -> Started | None:
        """Ask the executor to adopt the attempt, see `Adoptable.adopt`."""
        executor = self.executors.get(attempt.executor)
        if executor is None or not isinstance(executor, Adoptable):  # it had one when it got the attempt
            raise Unsettled(
                f"this agent has no executor {attempt.executor!r} to continue the attempt; start the agent with it"
            )
        row = self._row(attempt)
        facts = row.facts if row is not None and row.state is AttemptState.RUNNING else None
        return await executor.adopt(attempt.name, self.preparer.directory_of(attempt), facts)

    async def end_lost(self, attempt: LocalAttempt, executor: Executor, why: AnyMessage) -> Outcome:
        """End the rest of an attempt that can no longer be followed. Returns once its end is proven (P3)."""
        log.warning(
            "an attempt is lost; whatever still runs of it is stopped", extra={**attempt.fields(), "error": str(why)}
        )
        await until_stopped(
            lambda: executor.stop(attempt.name, self.preparer.directory_of(attempt), 0), attempt.fields()
        )
        attempt.why_lost = Message.REST_STOPPED.coded(why=why)
        return Outcome(None, Reason.EXECUTOR_ERROR, str(attempt.why_lost), self._began_ms(attempt))

    def _began_ms(self, attempt: LocalAttempt) -> int | None:
        """Return a time for the start of an attempt that may have begun. None if its start is known."""
        row = self._row(attempt)
        return row.assigned_at_ms if row is not None and attempt.started is None else None

    def after_restart(self, entry: JournalEntry, executor: Executor, note: EndNote) -> EndNote:
        """Return the end of an attempt that was found again, as lost if a restart of the machine has ended it.

        Docker gives such a container an exit code when the engine starts again. That is not the result of the work.
        """
        booted_ms = self.replica.clock.host_ms() - self.settings.boottime_s() * 1000
        ended_since = entry.boot_id != self.settings.boot_id and note.finished_at_ms >= booted_ms
        if not ended_since or note.reason != Reason.EXIT_CODE or isinstance(executor, Adoptable):
            return note
        lost = {"reason": Reason.AGENT_LOST, "message": RESTARTED, "by_itself": False}
        return msgspec.structs.replace(note, **lost)

    def _row(self, attempt: LocalAttempt) -> Attempt | None:
        """Return the table's row of an attempt, while it is open."""
        run = self.replica.table.rows.runs.get(attempt.run_id)
        instance = run.instance(attempt.instance) if run is not None else None
        return instance.open_attempt if instance is not None else None

    async def guard(self, attempt: LocalAttempt, executor: Executor, *, runs: bool = False) -> str:
        """Register the attempt with the watchdog, which ends it when the lease ends.

        Return why it may not start, or "". runs: it was started before and is only registered again.
        """
        try:
            end = how_to_end(executor, attempt.name, self.preparer.directory_of(attempt))
        except (ExecutorError, ValueError) as error:
            return str(error)
        if end is None or not fenceable(executor):  # cannot be fenced: if its agent is lost, its state is unknown
            return ""
        return await self.lease.guard(attempt.name, Guarded(attempt.epoch, attempt.outlives_loss, end), runs=runs)
