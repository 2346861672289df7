"""One sweep of the log store: logs whose time is over are removed, then the oldest beyond the limits (P12)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final, Protocol

from agent.store.logs import LogRef, LogStore, Usage
from agent.util.ids import AttemptKey

BATCH: Final = 200  # logs that are removed with one sync
TOO_OLD: Final = "the retention period expired"
TOO_MUCH: Final = "the log storage limit was reached"


class Periods(Protocol):
    """The source of retention periods, see `log_retention.LogKeep`."""

    async def with_jobs(self, logs: Sequence[LogRef]) -> list[LogRef]:
        """Return the logs with their `job`."""

    async def by_job(self, jobs: set[str]) -> dict[str, int]:
        """Return milliseconds by job, for the jobs that have a period of their own."""


@dataclass(slots=True)
class LogSweep:
    """A sweep, and its result. Of the pack it reads one entry for each job, and the logs that are due.

    Attributes:
        active: whether (run, instance, attempt) may still be written to, which keeps its log. Called on the event loop,
            just before each removal.
        may_go: whether the log may be removed now. Called in a thread.
        note: called before each removal of some logs with the reason, in a thread.
        removed: the number of removed logs.
        held, held_bytes: the number and the size of the logs that are due but may not go.
    """

    logs: LogStore
    periods: Periods
    active: Callable[[str, str, int], bool]
    may_go: Callable[[LogRef], bool] = lambda _log: True
    note: Callable[[Sequence[LogRef], str], None] = lambda _logs, _reason: None
    removed: int = 0
    held: int = 0
    held_bytes: int = 0
    _folders: dict[AttemptKey, LogRef] = field(default_factory=dict)

    async def run(self, now_ms: int, keep_ms: int, limit: Usage) -> None:
        """Remove the logs last written more than `keep_ms` ago, then the oldest beyond `limit`. Raises StoreError."""
        async with self.logs.busy:
            folders = await self.periods.with_jobs(await self.logs.folders())
            self._folders = await asyncio.to_thread(lambda: {log.key: log for log in folders})
            jobs = await self.logs.jobs()
            keep = await self.periods.by_job({*jobs, *(log.job for log in folders)})

            def since_ms(job: str) -> int:
                return now_ms - keep.get(job, keep_ms)

            due = chain(
                (log for log in folders if log.written_ms < since_ms(log.job)),
                chain.from_iterable(
                    self.logs.packed_before(job, since_ms(job)) for job, at_ms in jobs.items() if at_ms < since_ms(job)
                ),
            )
            while batch := await asyncio.to_thread(lambda: list(islice(due, BATCH))):
                await self._remove(batch, TOO_OLD)
            left = self.logs.oldest(list(self._folders.values()))
            oldest = (log for log in left if log.written_ms >= since_ms(log.job))  # the others are active or held
            while batch := await asyncio.to_thread(_beyond, oldest, await self._usage(), limit):
                await self._remove(batch, TOO_MUCH)
            await self.logs.tidy(now_ms)

    async def _usage(self) -> Usage:
        return await self.logs.measure(self._folders.values())

    async def _remove(self, logs: Sequence[LogRef], reason: str) -> None:
        ended = [log for log in logs if not self.active(*log.key)]
        going = await asyncio.to_thread(self._remove_allowed, ended, reason)
        self.removed += len(going)
        for log in going:
            self._folders.pop(log.key, None)

    def _remove_allowed(self, logs: Sequence[LogRef], reason: str) -> list[LogRef]:
        going = []
        for log in logs:
            if self.may_go(self._folders.get(log.key, log)):  # a row that still has its folder may be older than that
                going.append(log)
            else:
                self.held = self.held + 1
                self.held_bytes = self.held_bytes + log.size
        if going:
            self.note(going, reason)
            self.logs.remove([log.key for log in going])
        return going


def _beyond(oldest: Iterator[LogRef], usage: Usage, limit: Usage) -> list[LogRef]:
    """Return the next logs that must go for `usage` to fit into `limit`, at most one batch."""
    batch: list[LogRef] = []
    size = usage.bytes - limit.bytes
    inodes = usage.inodes - limit.inodes
    while (size > 0 or inodes > 0) and len(batch) < BATCH and (log := next(oldest, None)) is not None:
        if size > 0 or log.inodes:
            batch.append(log)
            size = size - log.size
            inodes = inodes - log.inodes
    return batch
