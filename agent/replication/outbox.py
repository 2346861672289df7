"""The outbox of the driver: sends or delays the messages of a Ready."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from agent.replication.network import ChunkNetwork
from agent.replication.snapshot_transfer import Snapshots
from consensus.messages import Message, MessageType


class Outbox:
    """The dispatcher of a Ready's messages. Belongs to the event loop's thread."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        network: ChunkNetwork,
        snapshots: Snapshots,
        unreachable: Callable[[int], None],
    ) -> None:
        """unreachable: called with a member to which an append was certainly not sent."""
        self._loop = loop
        self._network = network
        self._snapshots = snapshots
        self._unreachable = unreachable
        self._commits: dict[int, Message] = {}  # appends without entries, delayed
        self._closed = False

    def send(self, messages: Sequence[Message]) -> None:
        """Send or drop each message, in order.

        Only the last heartbeat to each member is sent, because its read round also confirms the earlier ones.
        """
        heartbeats = {message.to: message for message in messages if message.type is MessageType.HEARTBEAT}
        for message in messages:
            if message.type is MessageType.SNAPSHOT:
                self._snapshots.send(message)
            elif message.type is MessageType.APPEND:
                self._send_append(message)
            elif message.type is not MessageType.HEARTBEAT or message is heartbeats[message.to]:
                self._network.send(message)

    def _send_append(self, message: Message) -> None:
        """Send an append.

        One without entries, which only reports a new commit index, is delayed for two rounds of the loop. By then a
        client may have proposed again after its response, and the append with its entries has the same commit index. If
        one client waits for each response, this saves half of all messages.
        """
        if not message.entries:
            if not self._commits:
                self._loop.call_soon(self._loop.call_soon, self._send_commits)
            self._commits[message.to] = message
            return
        held = self._commits.get(message.to)
        if held is not None and held.commit <= message.commit:
            del self._commits[message.to]
        if not self._network.send(message):
            self._unreachable(message.to)

    def _send_commits(self) -> None:
        commits, self._commits = self._commits, {}
        if not self._closed:
            for message in commits.values():
                self._network.send(message)

    def close(self) -> None:
        """Drop delayed messages."""
        self._closed = True
