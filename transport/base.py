"""The contract of a transport, and the parts common to all transports."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from transport.errors import TransportClosed
from transport.frames import Codec, Envelope, Frame, Kind, Lane

OnFrames = Callable[[list[Frame]], None]
"""Receives all frames of one wake-up at once, never an empty list."""


class Transport(Protocol):
    """Sends frames to peers and delivers received ones. For use in the thread of one event loop.

    A frame arrives once or not at all. Frames of one lane to one peer arrive in order, though some may be lost. Sending
    never waits: a frame that cannot be sent at once is dropped, and the sender learns of it (P12). A frame is delivered
    only if it comes from a holder of the cluster's key and `frames.Codec.decode` accepts it (P8).
    """

    @property
    def address(self) -> str:
        """HOST:PORT on which it listens; empty if it does not listen."""

    def connect(self, peer: int, address: str) -> None:
        """Connect to `peer` at HOST:PORT, instead of its previous address. Retries for ever.

        Each try resolves a name again. A call with the present address of `peer` has no effect.
        """

    def disconnect(self, peer: int) -> None:
        """Forget `peer`, and drop its unsent frames."""

    def send(self, peer: int, lane: Lane, payload: bytes, kind: Kind = Kind.RAFT) -> bool:
        """Send to a peer. Returns False if the frame was dropped: no connection (yet), or a full queue.

        Raises PayloadTooLarge, TransportClosed.
        """

    def answer(self, frame: Frame, payload: bytes) -> bool:
        """Send an ANSWER to a REQUEST, over its connection and lane. The requester need not be a peer.

        Returns as `send`. Raises PayloadTooLarge, TransportClosed, ValueError for a frame that cannot be answered.
        """

    def use_envelope(self, envelope: Envelope) -> None:
        """Use another identity from now on, because an outsider has become a member. Connections stay."""

    def close(self) -> None:
        """Stop listening, and drop unsent frames. Idempotent."""


class Common:
    """The common part of all transports. For use in the running loop of the thread that creates it.

    Attributes:
        refused: received frames that were refused, by the name of their FrameError.
        dropped: frames that were not sent, by peer.
    """

    def __init__(self, envelope: Envelope, on_frames: OnFrames) -> None:
        """Set up the common state. For the arguments see `transport.zmq.Transport`."""
        self.refused: Counter[str] = Counter()
        self.dropped: Counter[int] = Counter()
        self._codec = Codec(envelope)
        self._on_frames = on_frames
        self._loop = asyncio.get_running_loop()
        self._closed = False

    def _drop(self, peer: int) -> bool:
        self.dropped[peer] += 1
        return False

    def _check_open(self) -> None:
        if self._closed:
            raise TransportClosed("this transport was closed")
