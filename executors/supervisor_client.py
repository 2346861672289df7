"""The agent's connection to its supervisor, the process that runs its local attempts."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import subprocess
from typing import Final

from executors import supervisor
from executors.errors import EngineUnreachable, NoSupervisor
from executors.local.programs import launch

CLOSE_S = 10.0  # time to decide the starts that it was ordered

_left: Final[list[subprocess.Popen[bytes]]] = []  # supervisors that may still run attempts; kept to collect their end


def _collect() -> None:
    _left[:] = [process for process in _left if process.poll() is None]


class SupervisorClient:
    """Starts a supervisor on first use, and again when it has died, is full or does not respond."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._control: socket.socket | None = None

    async def ask(self, order: bytes) -> bytes:
        """Send an order and return the supervisor's answer. Empty = it died before the start was decided.

        Raises NoSupervisor if none can be started, EngineUnreachable if it hangs and accepts no more orders.
        """
        while True:
            control = self._control
            response = await self._ask(order)
            if response != supervisor.FULL:
                return response
            if self._control is control:  # else another start has left it already
                self.leave()

    async def _ask(self, order: bytes) -> bytes:
        loop = asyncio.get_running_loop()
        ours, theirs = socket.socketpair()
        with ours, theirs:
            ours.setblocking(False)
            self._hand_over(theirs)
            theirs.close()
            response = b""
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # it may answer before it has read all
                await loop.sock_sendall(ours, order)
            with contextlib.suppress(ConnectionResetError):
                while piece := await loop.sock_recv(ours, 64 * 1024):
                    response += piece
            return response

    def _hand_over(self, sock: socket.socket) -> None:
        if self._process is None or self._process.poll() is not None:
            self._start()
        assert self._control is not None
        try:
            socket.send_fds(self._control, [b"\0"], [sock.fileno()])
        except BrokenPipeError, ConnectionResetError:  # it has died: try a new one, once
            self._start()
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # the caller then gets no response
                socket.send_fds(self._control, [b"\0"], [sock.fileno()])
        except BlockingIOError:  # full of orders whose callers gave up waiting
            raise EngineUnreachable("the supervisor does not respond") from None

    def _start(self) -> None:
        self.leave()
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        with theirs:
            try:
                self._process = launch(
                    supervisor, "--server", stdin=theirs.fileno(), stdout=subprocess.DEVNULL, stderr=None
                )
            except OSError as error:
                ours.close()
                raise NoSupervisor(f"the supervisor cannot be started: {error}") from error
        self._control = ours

    def leave(self) -> None:
        """Leave the supervisor: the next start gets a new one.

        It ends by itself after its last attempt, and drops orders whose caller no longer waits.
        """
        if self._control is not None:
            self._control.close()
            self._control = None
        if self._process is not None:
            _left.append(self._process)
            self._process = None
        _collect()

    async def close(self) -> None:
        """Leave the supervisor after it has decided all starts that it was ordered, or after `CLOSE_S`.

        Running attempts continue.
        """
        control = self._control
        self._control = None  # a start in the meantime gets a new one
        process, self._process = self._process, None
        if control is None or process is None:
            return
        _left.append(process)
        with control, contextlib.suppress(TimeoutError, ConnectionError):
            async with asyncio.timeout(CLOSE_S):
                control.shutdown(socket.SHUT_WR)
                if not await asyncio.get_running_loop().sock_recv(control, len(supervisor.GOES_ON)):
                    await asyncio.to_thread(process.wait)
        _collect()
