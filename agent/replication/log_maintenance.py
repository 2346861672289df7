"""Maintenance of a member's log on disk: space for new entries, marks of what is durable, and snapshots.

No Ready requests this work, and only a full disk makes a Ready wait for it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from agent.replication.io_thread import LogThread
from agent.replication.state_machine import Machine
from consensus.disk.durable_log import DurableLog
from consensus.errors import Compacted, LogFull
from consensus.messages import SnapshotMeta

log = logging.getLogger(__name__)

FULL_WAIT_S: Final = 2.0  # between checks of a full disk


class LogMaintenance:
    """The maintenance of one log. Belongs to the event loop's thread.

    Blocking work runs in the log's thread, and long work in the slow one.
    """

    def __init__(
        self,
        durable: DurableLog,
        machine: Machine,
        thread: LogThread,
        slow: LogThread,
        *,
        applied: Callable[[], SnapshotMeta],
        snapshot_bytes: int,
        snapshot_entries: int,
        wake: Callable[[], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Create the maintenance of a log.

        Args:
            applied: returns what the machine has applied now.
            snapshot_bytes, snapshot_entries: size of the log between two snapshots.
            wake: called when the disk has space again, or is full.
        """
        self._durable = durable
        self._machine = machine
        self._thread = thread
        self._slow = slow
        self._applied = applied
        self._snapshot_bytes = snapshot_bytes
        self._wake = wake
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._bytes_since_snapshot = durable.bytes_since_snapshot
        self._snapshot_entries = snapshot_entries
        self._snapshot_index = durable.storage.first_index() - 1
        self._marking = self._preparing = self._lacks_spare = False
        self.unmarked = True  # `mark` must be called once a tick
        self._snapshotting: asyncio.Task[None] | None = None
        self.disk_full = False  # nothing is accepted until there is space
        self.snapshot_needed = False  # earlier than its size requires
        self.snapshots_made = 0

    async def close(self) -> None:
        """Stop. A running snapshot is abandoned."""
        if self._snapshotting is not None:
            self._snapshotting.cancel()
            await asyncio.wait({self._snapshotting})

    # -- space -------------------------------------------------------------------------------------------------------

    def saved(self) -> None:
        """Note that the log has saved a Ready."""
        self.unmarked = True
        self.disk_full = self._lacks_spare
        if not self._durable.spare_ready:
            self.prepare()

    def full(self, again: Callable[[], None]) -> None:
        """Note that the log had no space. again: called after a while."""
        if not self.disk_full:
            log.warning("the disk is full; the log waits for space")
        self.disk_full = True
        self._loop.call_later(FULL_WAIT_S, again)

    def prepare(self) -> None:
        """Prepare the next segment of the log, so that no proposal waits for it to be filled with zeros."""
        if not self._preparing:
            self._preparing = True
            self._prepare()

    def _prepare(self) -> None:
        self._slow.submit(self._durable.prepare, self._on_prepared)

    def _on_prepared(self, _made: bool | None, error: BaseException | None) -> None:  # noqa: FBT001  a callback's
        self._preparing = self._lacks_spare = isinstance(error, LogFull)
        if self._preparing:  # keeps the state "preparing": otherwise each save would start its own endless tries
            self.full(self._prepare)
        elif error is not None:
            self._failed(error)
            return
        else:
            self.disk_full = False
        self._wake()

    # -- marks -------------------------------------------------------------------------------------------------------

    def mark(self) -> None:
        """Record on disk how far the log is durable, if no further entry does that (P9)."""
        if self.unmarked and not self._marking:
            self._marking = True
            self._thread.submit(self._mark_in_thread, self._on_marked)

    def _mark_in_thread(self) -> bool:
        due_s = self._durable.mark_due_s
        if due_s == 0.0:
            self._durable.mark()
        return due_s is None or due_s == 0.0

    def _on_marked(self, done: bool | None, error: BaseException | None) -> None:  # noqa: FBT001  a callback's
        self._marking = False
        self.unmarked = not done
        if error is not None:
            self._failed(error)

    # -- snapshots ---------------------------------------------------------------------------------------------------

    def grew(self, size_bytes: int) -> None:
        """Note that the log has grown."""
        self._bytes_since_snapshot += size_bytes

    def replaced(self) -> None:
        """Note that a leader's snapshot has replaced the log."""
        self._snapshot_index = self._applied().index
        self._bytes_since_snapshot = 0

    def maybe_snapshot(self) -> None:
        """Start a snapshot if one is due."""
        if self._snapshotting is not None:
            return
        is_long = self._applied().index - self._snapshot_index >= self._snapshot_entries
        if self.snapshot_needed or is_long or self._bytes_since_snapshot >= self._snapshot_bytes:
            self.snapshot_needed = False
            self._snapshotting = self._loop.create_task(self.snapshot(), name="snapshot")
            self._snapshotting.add_done_callback(self._snapshotted)

    def _snapshotted(self, task: asyncio.Task[None]) -> None:
        self._snapshotting = None
        if task.cancelled():
            return
        error = task.exception()
        if isinstance(error, LogFull | Compacted):  # no space, or a leader's newer one came first
            log.info("no snapshot was made", extra={"error": str(error)})
        elif error is not None:
            self._failed(error)

    async def snapshot(self) -> None:
        """Write a snapshot of the applied state, then delete the log before it.

        Raises LogFull, LogFailed, and Compacted if there is a newer one.
        """
        storage = self._durable.storage
        # of the same moment
        at = self._applied()
        chunks = self._machine.snapshot()
        self._bytes_since_snapshot = 0
        self._snapshot_index = at.index
        await self._machine.before_snapshot(at.index)
        head = await self._slow.run(lambda: self._durable.create_snapshot(at, chunks))
        if head.meta.index <= storage.first_index() - 1:
            return  # a leader's newer one was installed meanwhile
        storage.create_snapshot(head.meta.index, head.meta.conf_state, head.snapshot.data)
        self.snapshot_needed = False  # requested meanwhile; the core asks again if this one is already too old
        self._durable.trim()
        await self._thread.run(self._durable.compact)
        self.snapshots_made += 1
        log.info("snapshot", extra={"index": at.index, "bytes": head.size})
