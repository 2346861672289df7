"""A limit for the open connections of an agent (P12): a socket that counts what it accepts.

Client addresses share the connections fairly (`Shares`), so that a few clients cannot block a load balancer's health
checks. Connections count from the moment they are accepted, even if they send nothing or never finish TLS.
"""

from __future__ import annotations

import logging
import resource
import socket
import weakref
from collections.abc import Callable
from typing import Any, Final

from agent.api.access_policy import host_of
from agent.api.server import problems
from agent.errors import Refusal
from agent.util.shares import Shares

log = logging.getLogger(__name__)

_MAPPED: Final = "::ffff:"  # before the address of an IPv4 client, on a socket for both families
FILES_LEFT: Final = 2  # connections use at most one of this many file descriptors
REQUEST_BYTES: Final = 64 * 1024


def connections_allowed(wanted: int) -> int:
    """Return how many of these connections the limit of open files allows."""
    return max(2, min(wanted, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // FILES_LEFT))


class ConnectionLimiter:
    """Counts open connections per client host."""

    def __init__(self, connections_max: int) -> None:
        """Create a limiter. connections_max: for all hosts; the limit of open files may reduce it."""
        self.on_refused: Callable[[], None] = lambda: None
        self._shares = Shares(connections_allowed(connections_max))

    def enter(self, host: str) -> str:
        """Count a new connection. Returns the reason if it must be refused, else ""."""
        if self._shares.take(host):
            return ""
        if len(self._shares) >= self._shares.places_max:
            return f"this agent has reached its limit of {len(self._shares)} connections"
        return "your address has too many connections to this agent; the rest are reserved for others"

    def leave(self, host: str) -> None:
        """Count a closed connection."""
        self._shares.give_back(host)

    def __len__(self) -> int:
        return len(self._shares)


class _Accepted(socket.socket):
    """An accepted connection. It frees its place when it is closed or garbage-collected."""

    given_back: weakref.finalize[..., Any]

    def close(self) -> None:
        super().close()
        self.given_back()


class Listening(socket.socket):
    """A listening socket that refuses connections beyond the limit."""

    def __init__(self, of: socket.socket, limiter: ConnectionLimiter, *, explains: bool) -> None:
        """Take over the socket `of`. explains: whether refused clients get a response; only possible without TLS."""
        super().__init__(of.family, of.type, of.proto, fileno=of.detach())
        self._limiter = limiter
        self._explains = explains

    def accept(self) -> tuple[socket.socket, Any]:
        """Accept a connection. A refused one raises ConnectionAbortedError, as if the client had disconnected."""
        plain, address = super().accept()
        if address[0].startswith(_MAPPED) and "." in address[0]:  # else all IPv4 clients would count as one host
            address = address[0].removeprefix(_MAPPED), address[1]
        host = host_of(address[0])
        reason = self._limiter.enter(host)
        if reason:
            log.debug("connection refused", extra={"address": address[0]})
            self._limiter.on_refused()
            self._refuse(plain, reason)
            raise ConnectionAbortedError(reason)
        accepted = _Accepted(plain.family, plain.type, plain.proto, fileno=plain.detach())
        accepted.given_back = weakref.finalize(accepted, self._limiter.leave, host)
        return accepted, address

    def _refuse(self, plain: socket.socket, reason: str) -> None:
        with plain:
            if not self._explains:
                return
            plain.setblocking(False)
            try:
                plain.send(problems.raw(Refusal("too_many_connections", reason, 503, retry_after_s=1)))
                plain.shutdown(socket.SHUT_WR)
                plain.recv(REQUEST_BYTES)  # closing with unread data would discard the response
            except OSError:
                log.debug("refused client had already disconnected", extra={"why": reason})
