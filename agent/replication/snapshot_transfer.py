"""The transfer of snapshots between members: the bytes that belong to the core's SNAPSHOT messages.

A leader's SNAPSHOT message is sent at once and describes the snapshot. Its chunks follow, a few at a time. The receiver
withholds the message from its core until all bytes are on disk, checked, and decoded into a state beside the current
one. So the core learns of a snapshot only when it can be installed in a moment. Until then the member answers
heartbeats as usual. Reading, writing and decoding happen in the slow thread, never on the event loop.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
from crc32c import crc32c

from agent.replication.io_thread import LogThread
from agent.replication.network import ChunkNetwork
from agent.replication.state_machine import Loader
from agent.util.collector import uncollected
from consensus.disk.durable_log import DurableLog
from consensus.disk.wal_snapshot import SnapshotHead, SnapshotReader, head_of
from consensus.errors import LogFull, SnapshotMismatch, SnapshotTemporarilyUnavailable
from consensus.messages import Message
from consensus.snapshot_chunks import GIVE_UP_TICKS, Chunk, ChunkAnswer, Outgoing, is_whole, make_chunk

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Sending:
    term: int
    transfer: Outgoing
    reader: SnapshotReader
    reading: bool = False


class _Arriving:
    """A leader's snapshot in transit, and the state decoded from it. Call `take` and `finish` in the slow thread."""

    def __init__(self, message: Message, head: SnapshotHead, loader: Loader) -> None:
        self.message = message
        self.head = head
        self.quiet_ticks = 0  # since the last piece
        self._loader = loader
        self._taken = self._checksum = 0  # bytes without a gap, and their CRC-32C
        self._error: Exception | None = None
        self._finished = False

    def take(self, offset: int, data: bytes) -> int:
        """Decode the new part of a piece.

        Returns the number of bytes decoded so far, from the beginning of the snapshot. Decoding errors are raised in
        `finish`, because the checksum must first show that the bytes are those that were sent.
        """
        if offset <= self._taken < offset + len(data):
            new = data[self._taken - offset :]
            self._taken += len(new)
            self._checksum = crc32c(new, self._checksum)
            if self._error is None:
                try:
                    self._loader.feed(new)
                except Exception as error:
                    self._error = error
        return self._taken

    def finish(self) -> Any:
        """Return the state. None: it was returned before. Raises SnapshotMismatch, or the error of the loader."""
        if self._finished:
            return None
        if self._checksum != self.head.checksum:
            raise SnapshotMismatch(f"checksum mismatch in the snapshot at entry {self.head.meta.index}")
        if self._error is not None:
            raise self._error
        self._finished = True
        with uncollected():
            return self._loader.finish()


class Snapshots:
    """The sender of this member's snapshots and receiver of a leader's. Belongs to the event loop's thread."""

    def __init__(
        self,
        durable: DurableLog,
        slow: LogThread,
        network: ChunkNetwork,
        loader: Callable[[], Loader],
        *,
        report: Callable[[int, bool], None],
        arrived: Callable[[Message, Any], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        """Create the transfer.

        Args:
            loader: creates a decoder for a snapshot.
            report: called with (node, ok), see `Node.report_snapshot`.
            arrived: called with a SNAPSHOT message whose bytes are all on disk, and the decoded state.
        """
        self._durable = durable
        self._slow = slow
        self._network = network
        self._loader = loader
        self._report = report
        self._arrived = arrived
        self._failed = failed
        self._sending: dict[int, _Sending] = {}
        self._arriving: _Arriving | None = None

    # -- sending -----------------------------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Start to send the newest snapshot to the receiver of the message. This replaces a running transfer."""
        self._end(message.to)
        try:
            reader = self._durable.open_snapshot()
        except SnapshotTemporarilyUnavailable:
            self._report(message.to, False)
            return
        head = reader.head  # may be newer than the message's, which is better
        transfer = Outgoing(head.meta.index, head.checksum, head.size)
        self._sending[message.to] = _Sending(message.term, transfer, reader)
        self._network.send(msgspec.structs.replace(message, snapshot=head.snapshot))
        self._pump(message.to)

    def answered(self, sender: int, answer: ChunkAnswer) -> None:
        """Process the receiver's report of how much it has."""
        sending = self._sending.get(sender)
        if sending is None:
            return
        sending.transfer.answered(answer)
        if sending.transfer.done or sending.transfer.failed:
            self._end(sender)
            self._report(sender, sending.transfer.done)
        else:
            self._pump(sender)

    @property
    def busy(self) -> bool:
        """Whether a transfer is under way, which needs each tick."""
        return self._arriving is not None or bool(self._sending)

    def tick(self) -> None:
        """Process one tick."""
        if self._arriving is not None:
            self._arriving.quiet_ticks += 1
            if self._arriving.quiet_ticks >= GIVE_UP_TICKS:  # the sender gave up too; this frees memory (P12)
                self._arriving = None
        for node, sending in list(self._sending.items()):
            sending.transfer.tick()
            if sending.transfer.failed:
                log.warning("a snapshot could not be sent", extra={"node": node, "index": sending.transfer.index})
                self._end(node)
                self._report(node, False)
            else:
                self._pump(node)

    def stop_sending(self) -> None:
        """Stop all transfers, because this member no longer leads."""
        for node in list(self._sending):
            self._end(node)

    def _end(self, node: int) -> None:
        sending = self._sending.pop(node, None)
        if sending is not None:
            # in the slow thread, because a read may be running there
            self._slow.submit(sending.reader.close, lambda _result, _error: None)

    def _pump(self, node: int) -> None:
        sending = self._sending[node]
        if sending.reading:
            return
        piece = sending.transfer.next()
        if piece is not None:
            sending.reading = True
            self._slow.submit(partial(sending.reader.read, *piece), partial(self._read, node, sending, piece[0]))

    def _read(self, node: int, sending: _Sending, offset: int, data: bytes, error: BaseException | None) -> None:
        sending.reading = False
        if self._sending.get(node) is not sending:
            return
        if error is not None:
            self._failed(error)
            return
        transfer = sending.transfer
        chunk = make_chunk(sending.term, transfer.index, transfer.file, offset, transfer.size, data)
        self._network.send_chunk(node, chunk)
        self._pump(node)

    # -- receiving ---------------------------------------------------------------------------------------------------

    def offered(self, message: Message) -> None:
        """Start to receive a snapshot that a leader offers."""
        assert message.snapshot is not None
        with suppress(msgspec.MsgspecError):  # unknown head format: the sender repeats it or gives up
            head = head_of(message.snapshot)
            if self._arriving is not None and self._arriving.head == head:
                self._arriving.message = message  # the decoded part stays valid
            else:
                self._arriving = _Arriving(message, head, self._loader())
            if head.size == 0:  # no chunk follows
                self._receive(self._arriving, 0, b"")

    def chunk(self, sender: int, chunk: Chunk) -> None:
        """Process a received chunk."""
        arriving = self._arriving
        if arriving is None or not is_whole(chunk):
            return
        head = arriving.head
        if (sender, chunk.index, chunk.file) != (arriving.message.sender, head.meta.index, head.checksum):
            self._network.send_chunk_answer(sender, ChunkAnswer(chunk.index, chunk.file, 0, refused=True))
            return
        arriving.quiet_ticks = 0
        self._receive(arriving, chunk.offset, chunk.data)

    def _receive(self, arriving: _Arriving, offset: int, data: bytes) -> None:
        self._slow.submit(partial(self._take, arriving, offset, data), partial(self._taken, arriving))

    def _take(self, arriving: _Arriving, offset: int, data: bytes) -> tuple[int, Any]:
        """Store and decode a chunk, in the slow thread.

        Returns the number of bytes on disk and decoded, and the finished state. Bytes stored before a restart must be
        sent again, because the state decoded from them is gone.
        """
        stored = min(self._durable.receive(arriving.head, offset, data), arriving.take(offset, data))
        return stored, arriving.finish() if stored == arriving.head.size else None

    def _taken(self, arriving: _Arriving, result: tuple[int, Any], error: BaseException | None) -> None:
        head = arriving.head
        if isinstance(error, LogFull | SnapshotMismatch):
            log.warning("a snapshot could not be received", extra={"index": head.meta.index, "error": str(error)})
            if isinstance(error, SnapshotMismatch) and self._arriving is arriving:
                self._arriving = None
                self.drop(None)
            return  # the sender tries again, and gives up after a while
        if error is not None:
            self._failed(error)
            return
        stored, state = result
        sender = arriving.message.sender
        self._network.send_chunk_answer(sender, ChunkAnswer(head.meta.index, head.checksum, stored))
        if stored >= head.size and self._arriving is arriving:
            self._arriving = None
            self._arrived(arriving.message, state)

    def drop(self, state: Any) -> None:
        """Discard a received snapshot that the core did not want."""
        self._slow.submit(self._durable.drop_incoming, self._dropped)
        self.free((state,))

    def free(self, parts: Iterable[object]) -> None:
        """Free a state that is no longer used, part by part, because that takes time too."""
        self._slow.submit(partial(deque, parts, 0), self._dropped)

    def _dropped(self, _result: object, error: BaseException | None) -> None:
        if error is not None:
            self._failed(error)
