"""A transport inside one process, for tests: the contract of `transport.zmq` on one event loop, without sockets.

Every frame is encoded and decoded, so frames that other transports refuse are refused here too. An address is any text.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable
from typing import Final

from transport.base import Common, OnFrames
from transport.errors import BindFailed, FrameError
from transport.frames import Codec, Envelope, Frame, Kind, Lane

QUEUE_FRAMES: Final = 1024  # pending frames of one transport; beyond that its peers count as not connected


class Network:
    """Connects the transports of a test. `lose(sender, receiver)` decides by address which frames get lost."""

    def __init__(self) -> None:
        """Begin without losses."""
        self.lose: Callable[[str, str], bool] = lambda _sender, _receiver: False
        self._listening: dict[str, Transport] = {}
        self._routes: dict[bytes, Transport] = {}
        self._numbers = itertools.count()  # a route is never reused

    def join(self, transport: Transport, address: str) -> bytes:
        """Add a transport, which listens if it has an address. Returns its route. Raises BindFailed."""
        if address in self._listening:
            raise BindFailed(f"{address} is already in use")
        if address:
            self._listening[address] = transport
        route = next(self._numbers).to_bytes(5)
        self._routes[route] = transport
        return route

    def leave(self, transport: Transport) -> None:
        """Remove a transport."""
        if transport.address:
            del self._listening[transport.address]
        self._routes = {route: other for route, other in self._routes.items() if other is not transport}

    def at(self, address: str) -> Transport | None:
        """Return the transport that listens on this address; None = there is none."""
        return self._listening.get(address)

    def by(self, route: bytes) -> Transport | None:
        """Return the transport with this route; None = there is none."""
        return self._routes.get(route)


class Transport(Common):
    """See `transport.base.Transport`."""

    def __init__(
        self,
        envelope: Envelope,
        network: Network,
        on_frames: OnFrames,
        *,
        bind: str = "",
    ) -> None:
        """Join the network, which replaces the keys of `transport.zmq.Transport`. Raises BindFailed."""
        super().__init__(envelope, on_frames)
        self._network = network
        self._peers: dict[int, str] = {}
        self._inbox: deque[tuple[bytes, bytes]] = deque()
        self._address = bind
        self._route = network.join(self, bind)

    @property
    def address(self) -> str:
        """Its address; empty if it does not listen."""
        return self._address

    def connect(self, peer: int, address: str) -> None:
        """See `base.Transport`."""
        self._check_open()
        self._peers[peer] = address

    def disconnect(self, peer: int) -> None:
        """See `base.Transport`."""
        self._peers.pop(peer, None)

    def send(self, peer: int, lane: Lane, payload: bytes, kind: Kind = Kind.RAFT) -> bool:
        """See `base.Transport`."""
        self._check_open()
        data = self._codec.encode(kind, lane, payload)
        receiver = self._network.at(self._peers.get(peer, ""))
        if receiver is None or not receiver.take(self._route, self._address, data):
            return self._drop(peer)
        return True

    def answer(self, frame: Frame, payload: bytes) -> bool:
        """See `base.Transport`."""
        self._check_open()
        data = self._codec.encode(Kind.ANSWER, frame.lane, payload)
        if not frame.route:
            raise ValueError("the connection of this frame does not accept responses")
        receiver = self._network.by(frame.route)
        return receiver is not None and receiver.take(b"", self._address, data)

    def use_envelope(self, envelope: Envelope) -> None:
        """See `base.Transport`. The new identity also applies to frames received but not delivered yet."""
        self._check_open()
        self._codec = Codec(envelope)

    def take(self, route: bytes, sender: str, data: bytes) -> bool:
        """Receive a frame from another transport or from a test. Returns False if the queue is full."""
        if len(self._inbox) >= QUEUE_FRAMES:
            return False
        if not self._network.lose(sender, self._address):
            self._inbox.append((route, data))
            self._loop.call_soon(self._drain)
        return True

    def _drain(self) -> None:
        frames = []
        while self._inbox and not self._closed:
            route, data = self._inbox.popleft()
            try:
                frames.append(self._codec.decode(data, route))
            except FrameError as error:
                self.refused[type(error).__name__] += 1
        if frames:
            self._on_frames(frames)

    def close(self) -> None:
        """See `base.Transport`."""
        if not self._closed:
            self._closed = True
            self._network.leave(self)
