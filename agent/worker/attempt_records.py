"""The journal entries of attempts: what is written before and after each step, so that a restart can continue (P3)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from agent.errors import AgentStopped
from agent.runtable.rows.messages import AnyMessage, code_of
from agent.runtable.rows.model import Reason, Usage
from agent.store.errors import JournalError
from agent.store.journal import Journal, JournalEntry
from agent.worker.attempt import MESSAGE_MAX, EndNote, Intent, LocalAttempt, StartNote
from executors.base import Outcome, Started
from prime._contract import IDLE

NOT_FOUND: Final = 127  # exit code of a shell that does not find a program


@dataclass(eq=False)
class AttemptRecords:
    """The writer of one worker's journal entries. Each method returns once its entry is on disk.

    Attributes:
        journaled: runs a call in the journal's thread and returns once its writes are durable.
        clock_ms: returns the time for ends without one, in milliseconds since the epoch.
        boot_id: identifies the boot that start deadlines belong to.
    """

    journal: Journal
    journaled: Callable[[Callable[[], Any]], Awaitable[Any]]
    clock_ms: Callable[[], int]
    boot_id: str

    async def intend(self, attempt: LocalAttempt, compiled: str | None, not_after_s: float) -> JournalEntry:
        """Record that an attempt is about to start, at `not_after_s` (CLOCK_BOOTTIME) at the latest."""
        intent = Intent(
            attempt.run_id,
            attempt.instance,
            attempt.number,
            attempt.epoch,
            attempt.executor,
            compiled,
            attempt.capability,
            attempt.masked_note,
            attempt.file_check.note() if attempt.file_check else None,
        )
        payload = msgspec.msgpack.encode(intent)
        await self.journaled(partial(self.journal.intend, attempt.name, payload, not_after_s, self.boot_id))
        return JournalEntry(attempt.name, payload, not_after_s, self.boot_id)

    async def refuse(self, attempt: LocalAttempt, reason: Reason, message: AnyMessage) -> EndNote:
        """Record that the attempt will never start. Returns its end."""
        if attempt.fenced and reason is Reason.CANCELLED:  # its agent leaves, and no operator has stopped it
            reason = Reason.FENCED
        masked = attempt.without_secrets(str(message))
        await self.journaled(partial(self.journal.refuse, attempt.name, f"{reason}: {masked}"))
        return self.never_ran(attempt, reason, message)

    async def found_items(self, attempt: LocalAttempt, items: tuple[str, ...]) -> EndNote:
        """Record the end of an attempt that has only found the values of a `for_each`."""
        await self.journaled(partial(self.journal.refuse, attempt.name, "it only finds the values of for_each"))
        attempt.without_process = True
        count = f"{len(items)} value{'' if len(items) == 1 else 's'}"
        if len(items) == 1 and msgspec.json.decode(items[0]) == IDLE:
            count = "no values, so its only item is a placeholder"
        return EndNote(None, None, f"for_each has {count}", None, self.clock_ms(), {}, None, items=items)

    async def without_process(self, attempt: LocalAttempt, result: bytes | EndNote) -> EndNote:
        """Record the end of a generated instance. result: that end, or the outputs of its success."""
        await self.journaled(partial(self.journal.refuse, attempt.name, "it needs no process"))
        attempt.without_process = True
        if isinstance(result, EndNote):
            return result
        return EndNote(None, None, "", None, self.clock_ms(), {}, None, result)

    async def started(self, attempt: LocalAttempt, started: Started) -> None:
        """Record the start of an attempt that was found again."""
        attempt.started = StartNote.of(started)
        await self.journal_start(attempt)

    async def journal_start(self, attempt: LocalAttempt) -> None:
        """Journal the start of an attempt, unless that has been done."""
        if not attempt.started_seq:
            write = partial(self.journal.started, attempt.name, msgspec.msgpack.encode(attempt.started))
            attempt.started_seq = await self.journaled(write)

    async def forget(self, attempt: LocalAttempt) -> None:
        """Remove the entry of an attempt that did not start and will be tried again."""
        await self.journaled(partial(self.journal.forget, [attempt.name]))

    def refused(self, attempt: LocalAttempt, entry: JournalEntry) -> EndNote:
        """Return the end of an attempt that an earlier process refused with `refuse`."""
        reason, _, message = (entry.refused or "").partition(": ")
        return self.never_ran(attempt, reason, message)

    def never_ran(self, attempt: LocalAttempt, reason: str, message: AnyMessage) -> EndNote:
        """Return the end of an attempt that did not start."""
        masked = attempt.without_secrets(str(message))
        note = EndNote(reason, None, "", None, self.clock_ms(), {}, attempt.compiled)
        return note.with_message(code_of(message, masked) or masked)

    def not_started(self, attempt: LocalAttempt, reason: str, message: str) -> EndNote:
        """Return the end of an attempt that its executor could not start."""
        return self.never_ran(attempt, reason, message + _without_image(attempt))

    def ended(self, attempt: LocalAttempt, outcome: Outcome) -> EndNote:
        """Return the end of an attempt that ran.

        Work that ended by itself before a stop reached it keeps its own result.
        """
        started = attempt.started
        reason = outcome.reason
        message = attempt.without_secrets(outcome.message)
        stop_sent = attempt.stopping or attempt.fenced
        attempt.interrupted = stop_sent if outcome.stopped is None else outcome.stopped
        if attempt.interrupted and attempt.fenced:
            reason = Reason.FENCED
        elif attempt.interrupted and reason is None:
            reason = Reason.CANCELLED  # exit code 0 after a stop does not mean that the work was finished
        return EndNote(
            reason,
            outcome.exit_code,
            (message + (_without_image(attempt) if outcome.exit_code == NOT_FOUND else ""))[:MESSAGE_MAX],
            outcome.started_at_ms or (started.started_at_ms if started else None),
            outcome.finished_at_ms or self.clock_ms(),
            {**(started.facts if started else {}), **outcome.facts},
            attempt.compiled,
            by_itself=outcome.stopped is False and reason == outcome.reason,
            usage=msgspec.convert(outcome.usage, Usage | None, from_attributes=True),
            message_code=code_of(attempt.why_lost, message),
        )


def _without_image(attempt: LocalAttempt) -> str:
    """Return why a program may be missing: the attempt ran without its image. "" if that is not so."""
    if not attempt.unused_image:
        return ""
    return (
        f". It ran as a local process without its image {attempt.unused_image}, because of the environment's "
        "`executor`: remove that key, or install the program on this machine"
    )


def ends_the_agent(error: BaseException) -> bool:
    """Whether the journal or the whole agent has failed, so that nothing more may be done (P9)."""
    if isinstance(error, BaseExceptionGroup):
        return any(ends_the_agent(inner) for inner in error.exceptions)
    return isinstance(error, JournalError | AgentStopped)
