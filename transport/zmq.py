"""The transport over ZeroMQ: a ROUTER that listens, and a DEALER per peer, lane and key. All connections use CURVE.

**Plain sockets** are registered as readers of the loop. `zmq.asyncio` creates a future for every message and is four
times slower. The cost is that libzmq's descriptor signals *changes* only, and that any call may consume such a signal.
A socket is therefore read until it is empty, and checked again after every send.

**libzmq's queue** is the only one. The high-water mark bounds it, and IMMEDIATE keeps it empty while there is no
connection. Frames that do not fit are dropped, and the sender learns of it. Raft and gossip repair such losses.

**Keys.** Each member of the cluster holds a *ring* of keys: one, or two while the key is rotated. A key is a complete
credential. A listener uses the first key of its ring and accepts clients with the same key (`authenticator`). A client
does not know which one that is, so it connects with each key of its ring. The listener accepts at most one of these
connections, because it has one key. Two agents reach each other as long as each holds the other's first key. To rotate,
new keys are added everywhere, then made the first one agent after another, then the old ones are dropped.

A listener whose first key changes closes all connections and listens again on the same descriptor, so no connection is
refused in between. Until the rotation is complete, each connection with the wrong key costs the listener a handshake,
some ten per second for each peer and lane. libzmq's monitors could report failed handshakes, but they block its I/O
thread if they are not read in time.

**Reconnecting.** libzmq reconnects after a connection error, but gives up for good after a protocol error
(`session_base_t::engine_error`). Examples are an HTTP server on the port, a connection of this agent to itself (a TCP
self-connection), and a ZAP refusal with status 400 or 500. The socket does not show whether libzmq has given up or is
still trying. A peer therefore gets new sockets if every send on a lane has failed for `REDIAL_S`.

**Names.** libzmq resolves names each time it connects (`tcp_connecter_t::open`), in its I/O thread. A resolver may take
ten seconds for the name of a container that is gone. A peer with a name therefore has its own context, and with it its
own I/O thread, and delays no other peer. Names are resolved to IPv4, or preferably to IPv6 if this agent listens on
an IPv6 address or on `[::]`.
"""

from __future__ import annotations

import asyncio
import hashlib
import ipaddress
import socket as sockets
import threading
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import zmq
from zmq.utils import z85

from transport.authenticator import DOMAIN, Authenticator
from transport.base import Common, OnFrames
from transport.errors import BindFailed, FrameError, FrameMalformed
from transport.frames import FRAME_BYTES_MAX, Codec, Envelope, Frame, Kind, Lane
from transport.listening import listen

QUEUE_FRAMES: Final = {Lane.CONTROL: 1024, Lane.BULK: 128, Lane.GOSSIP: 16}  # to one peer, beyond the kernel's buffers
INBOX_FRAMES: Final = 1024  # from one connection; beyond that its sender's queue fills
WAKE_UP_FRAMES: Final = 512  # per wake-up, before other tasks of the loop run
RECONNECT_MS: Final = 50  # and up to as much again at random: well below the time-out of an election
RECONNECT_MS_MAX: Final = 500
CONNECT_MS: Final = 2_000  # for a peer that does not answer at all
REDIAL_S: Final = 5.0  # of failed sends, then a peer gets new sockets; longer than one try to connect
REDIAL_NAME_S_MAX: Final = 60.0  # doubled up to this for a peer with a name: each new socket resolves it again
SOCKETS_MAX: Final = 16_384  # 1,000 peers with two keys, while all are dialled again; libzmq's default is 1,023
BACKLOG: Final = 100  # connections that the kernel keeps until they are accepted
HANDSHAKE_MS: Final = 5_000
PING_MS: Final = 1_000
SILENCE_MS: Final = 3_000  # without any data from the other side, then libzmq reconnects
_PORT_MAX: Final = 65_535
_KEY_BYTES: Final = 32
_CURVE_BYTES: Final = 64  # encryption makes a frame 33 bytes longer

Socket = zmq.Socket[bytes]


@dataclass(frozen=True, slots=True)
class CurveKey:
    """A CURVE key pair, 40 characters of Z85 each. `repr` hides the secret one."""

    public: bytes
    secret: bytes

    @classmethod
    def of_cluster(cls, key: bytes) -> CurveKey:
        """Derive the key pair from a cluster key of 32 random bytes. It is the same on every agent."""
        if len(key) != _KEY_BYTES:
            raise ValueError(f"a cluster key must be {_KEY_BYTES} bytes long, not {len(key)}")
        secret = z85.encode(hashlib.blake2b(key, digest_size=_KEY_BYTES, person=b"prime transport").digest())
        return cls(zmq.curve_public(secret), secret)

    def __repr__(self) -> str:
        return f"CurveKey({self.public!r})"


def _ring(keys: CurveKey | Sequence[CurveKey]) -> tuple[CurveKey, ...]:
    ring = (keys,) if isinstance(keys, CurveKey) else tuple(dict.fromkeys(keys))
    if not ring:
        raise ValueError("a transport needs at least one key")
    return ring


class Transport(Common):
    """See `transport.base.Transport`. For use in the running loop of the thread that creates it."""

    def __init__(
        self,
        envelope: Envelope,
        keys: CurveKey | Sequence[CurveKey],
        on_frames: OnFrames,
        *,
        bind: str = "",
    ) -> None:
        """Create the transport. Raises BindFailed, ValueError for no key.

        Args:
            envelope: this agent's identity.
            keys: the cluster's, first the one to listen with.
            on_frames: receives the frames.
            bind: HOST:PORT to listen on, port 0 for any, host * or [::] for all addresses; empty = do not listen.
        """
        super().__init__(envelope, on_frames)
        self._keys = _ring(keys)
        self._context: zmq.Context[Socket] = zmq.Context()
        self._context.set(zmq.MAX_SOCKETS, SOCKETS_MAX)
        self._addresses: dict[int, str] = {}
        self._contexts: dict[int, zmq.Context[Socket]] = {}  # of peers with a name
        self._links: dict[tuple[int, Lane], dict[CurveKey, Socket]] = {}
        self._sent: set[Socket] = set()  # since their last check
        self._failing: dict[tuple[int, Lane], asyncio.TimerHandle] = {}  # no send has succeeded since the timer was set
        self._redials: Counter[int] = Counter()  # by peer, since all its lanes worked
        self._authenticator = Authenticator(self._context, self._loop, self._accepted())
        self._ipv6 = False  # whether names are resolved to IPv6
        self._port: sockets.socket | None = None
        self._router: Socket | None = None
        self._address = ""
        if bind:
            try:
                self._port = _bound(bind)
            except (OSError, ValueError) as error:
                self.close()
                raise BindFailed(f"cannot listen on {bind}: {error}") from error
            host, port = self._port.getsockname()[:2]
            self._address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            self._ipv6 = ":" in host and not bind.startswith("*")
            self._router = self._listen(self._port)

    # -- sockets -------------------------------------------------------------------------------------------------------

    def _accepted(self) -> list[bytes]:
        return [z85.decode(self._keys[0].public)]

    def _socket(
        self, kind: int, key: CurveKey, queue_frames: int, context: zmq.Context[Socket] | None = None
    ) -> Socket:
        socket = (context or self._context).socket(kind)
        socket.linger = 0
        socket.maxmsgsize = FRAME_BYTES_MAX + _CURVE_BYTES
        socket.sndhwm = queue_frames
        socket.rcvhwm = INBOX_FRAMES
        socket.handshake_ivl = HANDSHAKE_MS
        socket.heartbeat_ivl = PING_MS
        socket.heartbeat_timeout = SILENCE_MS
        socket.curve_publickey = key.public
        socket.curve_secretkey = key.secret
        return socket

    def _listen(self, port: sockets.socket) -> Socket:
        """Return a ROUTER that accepts connections to the port. The port stays open here, for the next ROUTER."""
        socket = self._socket(zmq.ROUTER, self._keys[0], QUEUE_FRAMES[Lane.CONTROL])
        socket.ipv6 = port.family == sockets.AF_INET6
        socket.curve_server = True
        socket.zap_domain = DOMAIN
        socket.router_mandatory = True  # an answer without a connection raises an error
        socket.use_fd = port.dup().detach()  # libzmq closes the duplicate
        socket.bind(f"tcp://{self._address}")
        self._read(socket)
        return socket

    def _dial(self, address: str, lane: Lane, key: CurveKey, context: zmq.Context[Socket] | None) -> Socket:
        socket = self._socket(zmq.DEALER, key, QUEUE_FRAMES[lane], context)
        socket.ipv6 = self._ipv6 or address.startswith("[")
        socket.curve_serverkey = key.public
        socket.immediate = True
        socket.reconnect_ivl = RECONNECT_MS
        socket.reconnect_ivl_max = RECONNECT_MS_MAX
        socket.connect_timeout = CONNECT_MS
        try:
            socket.connect(f"tcp://{address}")
        except zmq.ZMQError as error:
            socket.close()
            raise ValueError(f"expected HOST:PORT, got {address!r}: {error}") from error
        self._read(socket)
        return socket

    def _read(self, socket: Socket) -> None:
        self._loop.add_reader(socket.fileno(), self._drain, socket)
        self._loop.call_soon(self._drain, socket)  # data that arrived before are not signalled

    def _close_socket(self, socket: Socket) -> None:
        self._loop.remove_reader(socket.fileno())
        socket.close()

    # -- peers that libzmq has given up --------------------------------------------------------------------------------

    def _patience_s(self, peer: int) -> float:
        if peer not in self._contexts:
            return REDIAL_S
        return min(REDIAL_S * 2.0 ** self._redials[peer], REDIAL_NAME_S_MAX)

    def _reached(self, peer: int, lane: Lane) -> None:
        self._stop_timer(peer, lane)
        if not any((peer, other) in self._failing for other in Lane):
            self._redials.pop(peer, None)

    def _stop_timer(self, peer: int, lane: Lane) -> None:
        timer = self._failing.pop((peer, lane), None)
        if timer is not None:
            timer.cancel()

    def _redial(self, peer: int, lane: Lane) -> None:
        """Replace a peer's sockets by new ones, unless the lane is connected by now."""
        del self._failing[peer, lane]
        for socket in self._links[peer, lane].values():
            self._check_later(socket)
            if int(socket.get(zmq.EVENTS)) & zmq.POLLOUT:
                return
        redials = self._redials[peer] + 1
        self._connect(peer, self._addresses[peer])
        self._redials[peer] = redials

    # -- receiving -----------------------------------------------------------------------------------------------------

    def _drain(self, socket: Socket) -> None:
        """Deliver the frames of a socket, up to the limit per wake-up."""
        if socket.closed:
            return
        frames: list[Frame] = []
        for _ in range(WAKE_UP_FRAMES):
            try:
                parts = socket.recv_multipart(zmq.NOBLOCK)
            except zmq.Again:
                break
            try:
                frames.append(self._decode(parts, routed=socket is self._router))
            except FrameError as error:
                self.refused[type(error).__name__] += 1
        else:
            self._loop.call_soon(self._drain, socket)  # there may be more, which will not be signalled
        if frames:
            self._on_frames(frames)

    def _decode(self, parts: list[bytes], *, routed: bool) -> Frame:
        if len(parts) != 1 + routed:
            raise FrameMalformed(f"unexpected number of message parts: {len(parts)}")
        return self._codec.decode(parts[-1], parts[0] if routed else b"")

    def _check_later(self, socket: Socket) -> None:
        """Check a socket after a send, which may have consumed a signal. One check serves all sends of a turn."""
        if not self._sent:
            self._loop.call_soon(self._check_sent)
        self._sent.add(socket)

    def _check_sent(self) -> None:
        sent, self._sent = self._sent, set()
        for socket in sent:
            if not socket.closed and int(socket.get(zmq.EVENTS)) & zmq.POLLIN:
                self._drain(socket)

    # -- interface -----------------------------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        """HOST:PORT on which it listens; empty if it does not listen."""
        return self._address

    @property
    def refused_connections(self) -> Counter[str]:
        """The number of refused connections with other keys, by the address they came from."""
        return self._authenticator.refused

    def connect(self, peer: int, address: str) -> None:
        """See `base.Transport`. Raises ValueError for an invalid address."""
        self._check_open()
        if self._addresses.get(peer) != address:
            self._connect(peer, address)

    def _connect(self, peer: int, address: str) -> None:
        own: zmq.Context[Socket] | None = zmq.Context() if has_name(address) else None
        try:
            links = {(peer, lane): {key: self._dial(address, lane, key, own) for key in self._keys} for lane in Lane}
        except ValueError:
            _terminate_in_thread(own)
            raise
        self.disconnect(peer)
        self._addresses[peer] = address
        if own is not None:
            self._contexts[peer] = own
        self._links.update(links)

    def disconnect(self, peer: int) -> None:
        """See `base.Transport`."""
        self._addresses.pop(peer, None)
        self._redials.pop(peer, None)
        for lane in Lane:
            self._stop_timer(peer, lane)
            for socket in self._links.pop((peer, lane), {}).values():
                self._close_socket(socket)
        _terminate_in_thread(self._contexts.pop(peer, None))

    def send(self, peer: int, lane: Lane, payload: bytes, kind: Kind = Kind.RAFT) -> bool:
        """See `base.Transport`."""
        self._check_open()
        data = self._codec.encode(kind, lane, payload)
        for socket in self._links.get((peer, lane), {}).values():  # at most one is connected
            try:
                socket.send(data, zmq.NOBLOCK)
            except zmq.Again:
                continue
            finally:
                self._check_later(socket)
            if self._failing:
                self._reached(peer, lane)
            return True
        if peer in self._addresses and (peer, lane) not in self._failing:
            self._failing[peer, lane] = self._loop.call_later(self._patience_s(peer), self._redial, peer, lane)
        return self._drop(peer)

    def answer(self, frame: Frame, payload: bytes) -> bool:
        """See `base.Transport`."""
        self._check_open()
        data = self._codec.encode(Kind.ANSWER, frame.lane, payload)
        if self._router is None or not frame.route:
            raise ValueError("the connection of this frame does not accept responses")
        try:
            self._router.send_multipart([frame.route, data], zmq.NOBLOCK)
        except zmq.ZMQError as error:
            if error.errno not in (zmq.EAGAIN, zmq.EHOSTUNREACH):
                raise
            return False
        finally:
            self._check_later(self._router)
        return True

    def use_envelope(self, envelope: Envelope) -> None:
        """See `base.Transport`."""
        self._check_open()
        self._codec = Codec(envelope)

    def use_keys(self, keys: CurveKey | Sequence[CurveKey]) -> None:
        """Use another ring from now on, first the key to listen with. The peers, the port and the envelope stay.

        If the first key changes, all incoming connections are closed. The clients reconnect with a key that they hold
        too, and their pending requests can no longer be answered. Outgoing connections with a removed key are replaced.
        All others continue. Raises ValueError for no key.
        """
        ring = _ring(keys)
        self._check_open()
        before, self._keys = self._keys, ring
        self._authenticator.accept(self._accepted())
        if self._router is not None and self._port is not None and ring[0] != before[0]:
            self._drain(self._router)
            self._close_socket(self._router)
            self._router = self._listen(self._port)
        for (peer, lane), link in self._links.items():
            for key in link.keys() - set(ring):
                self._close_socket(link.pop(key))
            for key in ring:
                if key not in link:
                    link[key] = self._dial(self._addresses[peer], lane, key, self._contexts.get(peer))

    def close(self) -> None:
        """See `base.Transport`."""
        if self._closed:
            return
        self._closed = True
        for peer in tuple(self._addresses):
            self.disconnect(peer)
        if self._router is not None:
            self._close_socket(self._router)
            self._router = None
        if self._port is not None:
            self._port.close()
        self._authenticator.close()
        self._context.term()


def has_name(address: str) -> bool:
    """Return whether the host of HOST:PORT has to be resolved."""
    try:
        ipaddress.ip_address(address.rpartition(":")[0].strip("[]"))
    except ValueError:
        return True
    return False


def _terminate_in_thread(context: zmq.Context[Socket] | None) -> None:
    """End a context without sockets, in a thread: this waits for its I/O thread, which may wait for a resolver."""
    if context is not None:
        threading.Thread(target=context.term, daemon=True).start()


def _bound(address: str) -> sockets.socket:
    """Return a socket that listens on HOST:PORT. Raises OSError, ValueError."""
    host, colon, port = address.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > _PORT_MAX:
        raise ValueError("expected HOST:PORT")
    bound = listen(host.strip("[]"), int(port), BACKLOG, sockets.AF_INET)
    bound.setblocking(False)
    return bound
