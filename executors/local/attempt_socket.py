"""The socket of one running local attempt, by which agents wait for its end and request a stop.

It is in the attempt's state directory. A connection lasts until the end of the attempt is on record, or until its
supervisor dies. The only message on it is a request to stop: the grace in seconds, as text.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from executors.process_state import SOCKET

_BACKLOG: Final = 128
_MESSAGE_BYTES_MAX: Final = 64


@contextlib.contextmanager
def address(state: Path) -> Iterator[str]:
    """Yield the address of the socket in the directory `state`, whose path may be too long for one. Raises OSError."""
    fd = os.open(state, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{fd}/{SOCKET}"
    finally:
        os.close(fd)


class AttemptSocket:
    """The supervisor's end.

    Args:
        state: the attempt's state directory.
        poll: gets the descriptors. For each that it reports, call `read`.
    """

    def __init__(self, state: Path, poll: select.epoll) -> None:
        """Listen. Raises OSError."""
        self._path = state / SOCKET
        self._poll = poll
        self._peers: dict[int, socket.socket] = {}
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            self._path.unlink(missing_ok=True)
            with address(state) as place:
                self._listener.bind(place)
            self._listener.listen(_BACKLOG)
        except BaseException:
            self._listener.close()
            raise
        self._listener.setblocking(False)
        poll.register(self._listener, select.EPOLLIN)

    def __contains__(self, fd: int) -> bool:
        """Return whether this descriptor belongs to the socket."""
        return fd == self._listener.fileno() or fd in self._peers

    def read(self, fd: int) -> float | None:
        """Accept a connection or read a message. Returns the grace of a requested stop."""
        peer = self._peers.get(fd)
        if peer is None:
            self._accept()
            return None
        try:
            message = peer.recv(_MESSAGE_BYTES_MAX)
            if message:
                return float(message)
        except OSError, ValueError:  # not an agent
            pass
        self._poll.unregister(fd)
        self._peers.pop(fd).close()
        return None

    def _accept(self) -> bool:
        try:
            peer, _ = self._listener.accept()
        except OSError:  # it has gone, or there are too many open files
            return False
        peer.setblocking(False)
        self._peers[peer.fileno()] = peer
        self._poll.register(peer, select.EPOLLIN)
        return True

    def close(self) -> None:
        """End all connections: the attempt's end is on record."""
        with contextlib.suppress(OSError):
            self._path.unlink(missing_ok=True)
        while self._accept():
            pass
        for peer in self._peers.values():
            with contextlib.suppress(OSError):
                peer.shutdown(socket.SHUT_RDWR)  # also for a copy in a task that is being forked
            peer.close()
        self._listener.close()
