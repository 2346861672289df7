"""The archiver of attempts' output.

The disk alone shows what must still be archived: finished logs without a mark of this archive, in their folder
(`store/archive.py`) or in their row of the pack. So a restart forgets nothing. An unreachable archive is contacted less
and less often.

A file system of fsspec blocks, and may hang for long. So calls run in a few separate threads that nothing else needs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.maintenance.archive_cache import ArchiveCache
from agent.maintenance.retention import RemovalRules
from agent.store.archive import Archive
from agent.store.errors import ArchiveError, LogsError, StoreError
from agent.store.log_tombstones import LogTombstones
from agent.store.logs import LogRef, LogStore, is_written
from agent.util.ids import AttemptKey
from agent.util.pacing import in_batches
from agent.util.threads import Threads
from executors.exit_waiters import pause
from executors.log_segments import Segments

log = logging.getLogger(__name__)

SEARCH_S: Final = 600.0  # between searches for missed logs
SEARCH_MAX: Final = 10_000  # packed logs that one search queues
IDLE_S: Final = 5.0
RETRY_S: Final = 1.0  # after a failure; doubled after each further one
RETRY_MAX_S: Final = 300.0
REQUEST_S: Final = 30.0


class AskArchived(Request, frozen=True):
    """Request for the state of an agent's log archiving."""


class Archived(Response, frozen=True):
    """The state of an agent's log archiving.

    outputs: logs on its disk. backlog: logs of ended attempts that are not archived. error: of the last try.
    """

    configured: bool
    outputs: int
    backlog: int
    error: str


class Archiver:
    """The archiver of this agent's output. archive: None means that there is none."""

    def __init__(
        self, archive: Archive | None, logs: LogStore, closed: Callable[[str, str, int], bool], calls: Calls
    ) -> None:
        """closed: whether the attempt (run, instance, number) has ended and its work has ended, as far as is known."""
        self._archive = archive
        self._logs = logs
        self._closed = closed
        self._calls = calls
        self._pending: dict[AttemptKey, None] = {}
        self._added = asyncio.Event()
        self._threads = Threads(1, "log archiver")
        self.sent_bytes = 0
        self.failures = 0
        self.error = ""
        calls.serve(AskArchived, self._serve)

    @property
    def configured(self) -> bool:
        """Whether there is an archive."""
        return self._archive is not None

    @property
    def backlog(self) -> int:
        """Number of known logs that wait to be archived."""
        return len(self._pending)

    def ended(self, key: AttemptKey) -> None:
        """Queue the log of an attempt that has ended here. Its output is complete."""
        if self._archive is not None:
            self._pending[key] = None
            self._added.set()

    def may_remove(self, ref: LogRef) -> bool:
        """Whether a log may be removed from this disk: it is archived, or there is no archive. Blocks."""
        return self._archive is None or self.holder(ref) is not None

    def holder(self, ref: LogRef) -> bytes | None:
        """Return the archive's id if it has this log. Blocks."""
        archive = self._archive
        if archive is None:
            return None
        in_folder = ref.archive is None
        has = archive.has(ref.key, self._logs.directory(*ref.key)) if in_folder else ref.archive == archive.id
        return archive.id if has else None

    async def run_forever(self) -> None:
        """Archive logs of ended attempts until cancelled. Failures are tried again."""
        if self._archive is None:
            return
        loop = asyncio.get_running_loop()
        search_at_s = 0.0
        wait_s = RETRY_S
        while True:
            if loop.time() >= search_at_s:
                search_at_s = loop.time() + SEARCH_S
                try:
                    await self.search()
                except StoreError as error:
                    log.warning("the disk could not be searched for output to archive", extra={"error": str(error)})
            key = next((key for key in self._pending if self._closed(*key)), None)
            if key is None:
                self._added.clear()
                await pause(self._added, IDLE_S)
                continue
            try:
                await self._put(self._archive, key)
            except ArchiveError as error:
                self.failures += 1
                self.error = str(error)
                log.warning("output is not archived yet", extra={**_fields(key), "error": self.error})
                self._pending[key] = self._pending.pop(key)  # the next one may succeed
                await asyncio.sleep(wait_s)
                wait_s = min(RETRY_MAX_S, wait_s * 2)
            else:
                wait_s = RETRY_S

    async def search(self) -> None:
        """Queue logs that are not archived. Raises LogsError."""
        if self._archive is None:
            return
        folders = await self._logs.folders()
        missing = await asyncio.to_thread(lambda: [ref.key for ref in folders if self.holder(ref) is None])
        missing += await self._logs.packed_but_not_in(self._archive.id, SEARCH_MAX)
        async for keys in in_batches(missing):
            self._pending |= {key: None for key in keys if self._closed(*key)}

    async def _put(self, archive: Archive, key: AttemptKey) -> None:
        """Archive one log. Raises ArchiveError. Errors of this disk are logged, and a later search tries again."""
        try:
            async with self._logs.opened(key) as segments:
                sent = await self._threads.call(lambda: _put_if_quiet(archive, key, segments))
                await self._logs.note_archived(key, archive.id)  # also of a damaged log, which has nothing to wait for
        except ArchiveError:
            raise
        except LogsError as error:
            log.warning("output cannot be read for the archive", extra={**_fields(key), "error": str(error)})
        else:
            if sent is not None:
                self.error = ""
                self.sent_bytes += sent
                log.info("output archived", extra={**_fields(key), "bytes": sent})
        self._pending.pop(key, None)

    async def state(self) -> Archived:
        """Return the state of this agent's archiving. Raises LogsError."""
        await self.search()
        return Archived(self.configured, await self._logs.count(), self.backlog, self.error)

    async def ask(self, node: int) -> Archived:
        """Return the state of another agent's archiving. Raises Refusal("unreachable", "no_answer")."""
        return await self._calls.request(node, AskArchived(), Archived, timeout_s=REQUEST_S)

    async def _serve(self, _sender: Sender, _request: AskArchived) -> Archived:
        try:
            return await self.state()
        except LogsError as error:
            raise Refusal("logs", str(error), 500) from error


def _put_if_quiet(archive: Archive, key: AttemptKey, directory: Segments | None) -> int | None:
    """Archive a log that is no longer written, and return the bytes sent.

    None: the attempt never began, so there is no log.
    """
    if directory is None:
        return None
    if isinstance(directory, Path) and is_written(directory):
        raise LogsError(f"log {directory} is still being written")
    return archive.put(key, directory)


def _fields(key: AttemptKey) -> dict[str, object]:
    return {"run": key[0], "instance": key[1], "attempt": key[2]}


@dataclass(frozen=True, slots=True)
class LogArchiving:
    """The parts of an agent that archive logs, read archived ones and record removals."""

    archiver: Archiver
    fetched: ArchiveCache
    removals: LogTombstones

    @classmethod
    def open(
        cls,
        data: Path,
        url: str,
        cluster: tuple[str, int],
        logs: LogStore,
        closed: Callable[[str, str, int], bool],
        calls: Calls,
    ) -> LogArchiving:
        """Create the parts.

        Args:
            data: the agent's directory.
            url: of the archive; "" means none.
            cluster: its id and generation.
            closed: see `Archiver`.

        Raises ValueError for a URL that cannot be used.
        """
        archive = Archive(url, *cluster) if url else None
        archiver = Archiver(archive, logs, closed, calls)
        return cls(archiver, ArchiveCache(archive, data / "fetched"), LogTombstones(data / "removed-logs"))

    @property
    def for_retention(self) -> RemovalRules:
        """The interface for retention."""
        return RemovalRules(self.archiver.configured, self.archiver.may_remove, self.removals)
