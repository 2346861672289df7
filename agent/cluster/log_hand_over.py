"""The hand-over of output from ephemeral agents to durable ones, the *heirs*.

An ephemeral agent offers each log as soon as its attempt has ended, so little is left to send when it leaves, and
little is lost when it is killed. The heir pulls the segments, and confirms once the whole log is on its disk. The table
does not record the heir: sender and readers try the durable agents in the same order (`heirs`).

The sender deletes its copy some minutes later, so its disk has little more than what is still to be sent.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.agent_rows import Agent
from agent.store.errors import LogsError
from agent.store.logs import LogStore, is_written
from agent.util.clock import loop_time
from agent.util.files import sync_directory
from agent.util.ids import AttemptKey
from agent.util.notify import Notify
from executors.log_segments import InMemory, open_segment, segment_numbers, segment_path
from transport.frames import Lane

log = logging.getLogger(__name__)

PIECE_BYTES: Final = 1024 * 1024
OFFER_S: Final = 10.0  # and one more for each piece
RETRY_S: Final = 1.0
AVOID_S: Final = 30.0  # how long an heir that has failed is asked last
KEEP_S: Final = 600.0  # after the hand-over, for clients that are still reading
AT_ONCE: Final = 4  # logs

Segments = tuple[tuple[int, int], ...]  # number and size of each


class HoldLog(Request, frozen=True):
    """Request to have the log of an attempt on disk. The receiver pulls it from the sender."""

    key: AttemptKey
    segments: Segments


class LogHeld(Response, frozen=True):
    """Confirmation that the log is on disk."""


class GetSegment(Request, frozen=True):
    """Request for a piece of a log's segment."""

    key: AttemptKey
    number: int
    offset: int


class SegmentPiece(Response, frozen=True):
    """Response with at most PIECE_BYTES of a segment."""

    data: bytes


def heirs(agents: Iterable[Agent], run_id: str) -> list[Agent]:
    """Return the durable agents in the order in which they get the logs of a run. Changes of others keep the order."""
    durable = (agent for agent in agents if not agent.ephemeral)
    return sorted(durable, key=lambda agent: hashlib.sha256(f"{agent.id}/{run_id}".encode()).digest())


class LogSender:
    """The ephemeral agent's side. closed: whether nothing more is written to the log of (run, instance, number)."""

    def __init__(self, replica: Replica, calls: Calls, logs: LogStore, closed: Callable[[str, str, int], bool]) -> None:
        self._replica = replica
        self._calls = calls
        self._logs = logs
        self._closed = closed
        self.pending: dict[AttemptKey, None] = {}  # oldest first
        self._handed: deque[tuple[float, AttemptKey]] = deque()  # with the time, oldest first
        self._searched = False
        self._changed = Notify()
        self._sent_s = 0.0  # when the last log was handed over
        self._offers = 0  # that wait for a response
        self._failed_s: dict[int, float] = {}  # by node
        self._problem = ""
        calls.serve(GetSegment, self._serve)

    def ended(self, key: AttemptKey) -> None:
        """Queue the log of an attempt that has ended here."""
        self.pending[key] = None
        self._changed.notify()

    async def run_forever(self) -> None:
        """Hand over what earlier agents left on this disk, and each queued log. Ends when cancelled."""
        try:
            self.pending |= {ref.key: None for ref in await self._logs.all()}
        except LogsError as error:
            log.warning("the disk could not be searched for output to hand over", extra={"error": str(error)})
        self._searched = True
        while True:
            changed = self._changed.next()
            closed = (key for key in self.pending if self._closed(*key))
            due = [key for _, key in zip(range(AT_ONCE), closed, strict=False)]
            if not any(await asyncio.gather(*map(self._hand_over, due))):
                await asyncio.wait((changed,), timeout=RETRY_S if self.pending or self._handed else None)
            await self._delete_copies()

    async def _delete_copies(self) -> None:
        keys = []
        while self._handed and self._handed[0][0] + KEEP_S <= loop_time():
            keys.append(self._handed.popleft()[1])
        try:
            if keys:
                await asyncio.to_thread(self._logs.remove, keys)
        except LogsError as error:  # retention tries it again
            log.warning("output that was handed over cannot be deleted", extra={"error": str(error)})

    async def flush(self, patience_s: float) -> None:
        """Wait until all queued logs are handed over, or none has been for `patience_s` seconds without a transfer.

        An open offer is waited for, because the next heir is asked only when a silent one has timed out.
        """
        self._sent_s = loop_time()
        while (self.pending or not self._searched) and (self._offers or loop_time() - self._sent_s < patience_s):
            await asyncio.wait((self._changed.next(),), timeout=RETRY_S)

    async def _hand_over(self, key: AttemptKey) -> bool:
        """Try once, and return whether the log has left the queue."""
        try:
            async with self._logs.opened(key) as found:  # None: the attempt never began, or its output was deleted
                segments = None if found is None else await asyncio.to_thread(_segments, found)
                is_done = found is None or (segments is not None and await self._offer(key, segments))
        except FileNotFoundError:  # it has just been deleted
            is_done = True
        except (OSError, LogsError) as error:
            self._note(key, f"cannot read the log: {error}")
            is_done = False
        del self.pending[key]
        if is_done:
            self._sent_s = loop_time()
            self._changed.notify()
        else:
            self.pending[key] = None  # the next one may succeed
        return is_done

    async def _offer(self, key: AttemptKey, segments: Segments) -> bool:
        now_s = loop_time()
        problem = "no durable agent is available"
        self._failed_s = {node: at_s for node, at_s in self._failed_s.items() if now_s - at_s < AVOID_S}
        able = [
            heir for heir in heirs(self._replica.table.rows.agents.values(), key[0]) if heir.slots and not heir.lost
        ]
        timeout_s = OFFER_S + sum(size for _number, size in segments) / PIECE_BYTES
        for heir in sorted(able, key=lambda heir: (heir.node in self._failed_s, heir.draining)):
            self._offers += 1
            try:
                await self._calls.request(heir.node, HoldLog(key, segments), LogHeld, timeout_s=timeout_s)
            except Refusal as refusal:
                self._failed_s[heir.node] = loop_time()
                problem = refusal.message
            else:
                self._problem = ""
                self._handed.append((loop_time(), key))
                return True
            finally:
                self._offers -= 1
        self._note(key, problem)
        return False

    def _note(self, key: AttemptKey, problem: str) -> None:
        if problem != self._problem:
            log.warning("output is not handed over yet", extra={"run": key[0], "error": problem})
        self._problem = problem

    async def _serve(self, _sender: Sender, request: GetSegment) -> SegmentPiece:
        def read(found: Path | InMemory | None) -> bytes:
            with open_segment(found or self._logs.directory(*request.key), request.number) as file:
                file.seek(request.offset)
                return file.read(PIECE_BYTES)

        self._sent_s = loop_time()
        try:
            async with self._logs.opened(request.key) as found:
                return SegmentPiece(await asyncio.to_thread(read, found))
        except (OSError, LogsError) as error:
            raise Refusal("logs", str(error), 500) from error


class LogReceiver:
    """The heir's side.

    incoming: a directory of its own for incomplete logs, on the disk of the logs. on_held: called with each new log.
    """

    def __init__(self, replica: Replica, calls: Calls, logs: LogStore, incoming: Path) -> None:
        self._replica = replica
        self._calls = calls
        self._logs = logs
        self._incoming = incoming
        self.on_held: Callable[[AttemptKey], None] = lambda _key: None
        shutil.rmtree(incoming, ignore_errors=True)
        calls.serve(HoldLog, self._hold)

    async def _hold(self, sender: Sender, request: HoldLog) -> LogHeld:
        try:
            async with self._logs.opened(request.key) as found:
                held = () if found is None else await asyncio.to_thread(_segments, found)
            if found is not None and held == request.segments:
                return LogHeld()
            if held != ():  # of a pod before its adoption, or of the same attempt's number after a restore
                raise Refusal("not_held", "the receiving agent already has different output for this attempt", 409)
            folder = await asyncio.to_thread(self._new_folder)
            try:
                for number, size in request.segments:
                    await self._pull(sender.node, request.key, number, size, folder)
                await asyncio.to_thread(self._keep, folder, request.key, self._kept_attempts(request.key))
            finally:
                await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
        except (OSError, LogsError) as error:  # usually a full disk: other agents may have space
            raise Refusal("not_held", str(error), 507) from error
        self.on_held(request.key)
        return LogHeld()

    def _new_folder(self) -> Path:
        self._incoming.mkdir(mode=0o700, exist_ok=True)
        return Path(tempfile.mkdtemp(dir=self._incoming))

    async def _pull(self, node: int, key: AttemptKey, number: int, size: int, folder: Path) -> None:
        for offset in range(0, size or 1, PIECE_BYTES):
            piece = await self._calls.request(node, GetSegment(key, number, offset), SegmentPiece, lane=Lane.BULK)
            if len(piece.data) != min(PIECE_BYTES, size - offset):
                raise Refusal("not_held", "the log changed during the transfer", 409)
            await asyncio.to_thread(
                _append, segment_path(folder, number), piece.data, sync=offset + PIECE_BYTES >= size
            )

    def _kept_attempts(self, key: AttemptKey) -> list[int]:
        """Return the attempts that the table has of an instance, if it has forgotten others that only waited (P12)."""
        run = self._replica.run(key[0])
        instance = run.instance(key[1]) if run is not None else None
        if instance is None or instance.number == len(instance.attempts):
            return []
        return [attempt.number for attempt in instance.attempts]

    def _keep(self, folder: Path, key: AttemptKey, kept: list[int]) -> None:
        """Move a complete log into the store, durably. Raises OSError, LogsError."""
        target = self._logs.directory(*key)
        sync_directory(folder)
        target.parent.mkdir(parents=True, exist_ok=True)
        folder.rename(target)  # fails if a log has appeared there meanwhile
        for parent in target.parents[:3]:
            sync_directory(parent)
        if kept:
            self._logs.drop_others(key[0], key[1], kept)


def _segments(found: Path | InMemory) -> Segments | None:
    """Return the segments of a log. None: it is still being written. Raises OSError, LogsError."""
    if isinstance(found, InMemory):
        return ((1, len(found.data)),)
    if is_written(found):
        return None
    return tuple((number, segment_path(found, number).stat().st_size) for number in segment_numbers(found))


def _append(path: Path, data: bytes, *, sync: bool) -> None:
    with path.open("ab") as file:
        file.write(data)
        file.flush()
        if sync:
            os.fsync(file.fileno())
