"""The time in which an attempt waits for its copy of a fork server. Its task is then a shell that waits too.

Either the shell runs the attempt's command, or the copy gets the attempt's variables. Only one of the two ever begins
the work (P3). Both end without it when the supervisor closes their descriptors, or dies.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import json
import os
import socket
import time
from dataclasses import replace
from typing import Final

from executors.local.fork_servers import PAUSE_S, REASON_BYTES, Cold, ForkServer, shared_variables
from executors.local.supervisor_order import Order

WAIT_S: Final = 120.0  # for a copy, with the server's import
_HAND_OVER_S: Final = 10.0
_SHELL: Final = ("/bin/sh", "-c", 'read -r _ <&3 && exec "$@" 3<&-', "sh")


class AwaitedCopy:
    """The request of one attempt. Raises Cold, OSError. Call `close` at the end in any case.

    Attributes:
        line: the socket to the copy. It becomes readable when the copy is there, or cannot come any more.
        shell, shell_fd: the order for the shell that waits, and its descriptor 3.
        until_s: CLOCK_MONOTONIC time at which the wait ends.
    """

    def __init__(self, server: ForkServer, order: Order) -> None:
        self._server = server
        self._order = order
        self.line = server.request(order.limit_us)
        self.shell_fd, self._go = os.pipe()
        self.shell = replace(order, command=[*_SHELL, *order.command])
        self.until_s = time.monotonic() + WAIT_S

    def pid(self) -> int:
        """Return the pid that the copy has sent. Raises Cold."""
        try:
            return int(self.line.recv(32, socket.MSG_DONTWAIT))
        except BlockingIOError:
            self._server.end(f"the fork server has not responded within {WAIT_S:g} s", PAUSE_S)
        except OSError, ValueError:
            pass
        raise Cold(self._server.why_ended or "the copy of the fork server has ended before its start")

    def start_cold(self) -> None:
        """Let the shell run the command."""
        os.write(self._go, b"\n")

    def start_warm(self, output: tuple[int, int]) -> None:
        """Give the copy its stdout, its stderr and its variables. Raises OSError: then it does not begin."""
        shared = shared_variables(self._order)
        own = {name: value for name, value in self._order.environment.items() if name not in shared}
        self.line.settimeout(_HAND_OVER_S)
        socket.send_fds(self.line, [b"."], output)
        self.line.sendall(json.dumps(own).encode() + b"\n")

    def report(self) -> str:
        """Return why the copy has started a new interpreter after all; "" = it has not. Call `start_warm` first."""
        try:
            self.line.setblocking(False)
            text = self.line.recv(REASON_BYTES).decode(errors="replace")
        except OSError:
            return ""
        if text.startswith("!"):
            self._server.end("the packages have changed since the start of the fork server")
        return text.removeprefix("!")

    def close(self) -> None:
        """Close the descriptors."""
        self.line.close()
        os.close(self.shell_fd)
        os.close(self._go)
