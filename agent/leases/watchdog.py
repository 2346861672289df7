"""The client of the watchdog process (`executors.watchdog`): finds, starts, updates and replaces it (P3).

Every change waits for the watchdog's acknowledgement. Without it no lease is valid and no attempt starts.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import logging
import os
import select
import signal
import socket
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Protocol

from agent.errors import PrimeError
from agent.leases.interface import Guarded
from agent.util.notify import Notify
from agent.util.timestamps import timestamp
from executors import watchdog
from executors.base import Executor
from executors.errors import DiskFull
from executors.local.programs import launch
from executors.process import ProcessExecutor

log = logging.getLogger(__name__)

TIMEOUT_S: Final = 2.0  # after that it is stuck: it is killed and replaced
DURABLE_TIMEOUT_S: Final = 30.0  # the same, for responses that wait for the disk
START_S: Final = 10.0
RETRY_S: Final = 0.2
CHECK_S: Final = 0.1  # between checks whether an attempt had ended before the watchdog could end it
DOCKER_URL: Final = "unix:///var/run/docker.sock"
KILLED: Final = "the previous process of this agent did not respond, and was killed by its watchdog"
_CREDENTIALS: Final = struct.Struct("iII")


class NoWatchdog(PrimeError):
    """There is no watchdog now, or it has not answered: no attempt may start and no lease is valid."""


def how_to_end(executor: Executor, name: str, directory: Path) -> dict[str, Any] | None:
    """Return what is needed to find and end an attempt without this agent. None: its engine offers no way.

    An executor of a third party can provide a method of the same name. Raises ExecutorError for an invalid name.
    """
    own: Callable[[str, Path], dict[str, Any]] | None = getattr(executor, "how_to_end", None)
    if own is not None:
        return own(name, directory)
    if isinstance(executor, ProcessExecutor):
        state = str(executor.state(name))
        marks = executor.marks(name, directory)
        return {"kind": "process", "state": state, "directory": marks.directory, "limit_us": marks.limit_us}
    if executor.kind == "docker":
        url = os.environ.get("DOCKER_HOST") or DOCKER_URL
        certificates = os.environ.get("DOCKER_CERT_PATH", "") if os.environ.get("DOCKER_TLS_VERIFY") else ""
        target = {"name": name, "directory": str(directory.absolute())}
        return {"kind": "docker", "url": url, "certificates": certificates, **target}
    return {"kind": "agent"} if executor.kind == "mock" else None


def fenceable(executor: Executor) -> bool:
    """Whether the executor's work ends with its agent's lease.

    Its end must be provable, also without the agent (P3).
    """
    can_end = isinstance(executor, ProcessExecutor) or executor.kind in {"docker", "mock"}
    return executor.fenceable and (can_end or hasattr(executor, "how_to_end"))


class Watching(Protocol):
    """What leases need of a watchdog; see the methods of `Watchdog`."""

    ready: bool
    guarded_at_start: frozenset[str]

    async def run_forever(self) -> None: ...
    async def guard(self, name: str, guarded: Guarded, *, runs: bool = False) -> str: ...
    async def release(self, name: str) -> None: ...
    async def renew(self, until_s: float, epoch: int, stop_s: float) -> bool: ...
    async def bind(self, until_s: float) -> bool: ...
    async def fenced(self, name: str) -> bool | None: ...
    def changed(self) -> asyncio.Future[None]: ...


class Watchdog:
    """The watchdog client of one agent. Start `run_forever` before you call other methods."""

    def __init__(self, data: Path) -> None:
        """data: the agent's data directory."""
        self._data = data.absolute()
        self._guarded: dict[str, Guarded] = {}
        self._fenced: dict[str, int] = {}
        # Attempts that earlier processes of this agent had registered with the watchdog that was taken over first.
        self.guarded_at_start: frozenset[str] = frozenset()
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._writer: asyncio.StreamWriter | None = None
        self._released: set[str] = set()  # released attempts that the watchdog does not know of yet
        self._changed = Notify()
        self.ready = False
        self.pid: int | None = None

    # -- requests ----------------------------------------------------------------------------------------------------

    async def guard(self, name: str, guarded: Guarded, *, runs: bool = False) -> str:
        """Register an attempt before its start, so that it ends with its lease. Return why it may not start, or "".

        runs: it was started before and is only registered again. Raises NoWatchdog, and DiskFull if it may start later.
        """
        fields = {"name": name, "epoch": guarded.epoch, "waits": guarded.waits, "end": guarded.end, "runs": runs}
        response = await self._request("guard", DURABLE_TIMEOUT_S, **fields)
        if response["ok"]:
            self._guarded[name] = guarded
        elif response.get("full"):
            raise DiskFull(response["why"])
        return str(response.get("why") or "")

    async def release(self, name: str) -> None:
        """Unregister an attempt whose end is journaled. If there is no watchdog now, the next one gets the request."""
        self._guarded.pop(name, None)
        self._fenced.pop(name, None)
        self._released.add(name)
        with contextlib.suppress(NoWatchdog):
            await self._request("release", name=name)
            self._released.discard(name)

    async def renew(self, until_s: float, epoch: int, stop_s: float) -> bool:
        """Extend the lease until `until_s` (CLOCK_BOOTTIME). Returns whether the watchdog accepts it."""
        try:
            response = await self._request("renew", until_s=until_s, epoch=epoch, stop_s=stop_s)
        except NoWatchdog:
            return False
        return bool(response["ok"])

    async def bind(self, until_s: float) -> bool:
        """Give work without an end of lease this end, because the agent is no longer alone.

        Returns whether that is acknowledged.
        """
        try:
            response = await self._request("bind", DURABLE_TIMEOUT_S, until_s=until_s)
        except NoWatchdog:
            return False
        return bool(response["ok"])

    async def fenced(self, name: str) -> bool | None:
        """Whether the watchdog has stopped this ended attempt. See `LeaseGuard.fenced`."""
        while True:
            changed = self.changed()
            stopped = None
            with contextlib.suppress(NoWatchdog):
                stopped = (await self._request("look", name=name))["stopped"]
            if name not in self._fenced:  # the watchdog sends `fenced` before it acts, and so before this response
                return None
            if stopped is not None:
                return bool(stopped)
            await asyncio.wait((changed,), timeout=CHECK_S)

    def changed(self) -> asyncio.Future[None]:
        """Return a future that completes when `ready` changes or an attempt was fenced. Get it before you check."""
        return self._changed.next()

    # -- connection --------------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Keep a watchdog running, and replace one that is dead or stuck.

        Ends when cancelled; the watchdog continues.
        """
        while True:
            try:
                reader = await self._take_over()
                await self._listen(reader)
                log.warning("the watchdog has ended: nothing starts until there is another", extra={"pid": self.pid})
            except (OSError, ValueError, KeyError, NoWatchdog, TimeoutError) as error:
                log.warning("no watchdog: nothing starts", extra={"error": str(error) or type(error).__name__})
                await asyncio.sleep(RETRY_S)
            finally:
                self._forget_watchdog()

    async def _take_over(self) -> asyncio.StreamReader:
        """Connect to the running watchdog, or start a new one. Raises OSError, NoWatchdog."""
        try:
            reader, state = await self._connect()
        except OSError, NoWatchdog, TimeoutError, ValueError:
            self._disconnect()
            await self._end_stuck()
            await self._start()
            reader, state = await self._connect()
        if killed_ms := state.get("agent_killed_ms"):  # missing in a watchdog of an earlier release
            log.warning(KILLED, extra={"at": timestamp(killed_ms)})
        if state.get("version") != watchdog.VERSION:
            self._send({"do": "retire"})
            raise NoWatchdog(f"replacing watchdog {state.get('pid')}, which runs a different version")
        self.pid = state["pid"]
        if not self.guarded_at_start:
            self.guarded_at_start = frozenset(state["guards"]) | state["fenced"].keys()
        self._fenced.update(state["fenced"])
        listening = asyncio.ensure_future(self._listen(reader))
        try:
            for name, guarded in list(self._guarded.items()):  # the previous watchdog may not have stored it
                await self.guard(name, guarded, runs=True)
            for name in list(self._released):
                await self._request("release", name=name)
                self._released.discard(name)
        finally:
            listening.cancel()
            await asyncio.gather(listening, return_exceptions=True)
        self.ready = True
        self._changed.notify()
        log.info("watchdog", extra={"pid": self.pid, "guarded": len(state["guards"])})
        return reader

    async def _connect(self) -> tuple[asyncio.StreamReader, dict[str, Any]]:
        loop = asyncio.get_running_loop()
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        folder = os.open(self._data, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:  # via /proc: a socket's path is limited to 108 bytes
            await loop.sock_connect(sock, f"/proc/self/fd/{folder}/{watchdog.SOCKET}")
            _check_owner(sock)
        except BaseException:
            sock.close()
            raise
        finally:
            os.close(folder)
        reader, self._writer = await asyncio.open_unix_connection(sock=sock, limit=64 * 1024 * 1024)
        self._send({"n": 0, "do": "hello", "version": watchdog.VERSION})
        async with asyncio.timeout(TIMEOUT_S):
            state = json.loads(await reader.readline() or b"{}")
        if not state.get("ok"):
            raise NoWatchdog("the watchdog closed the connection")
        return reader, state

    async def _start(self) -> None:
        """Start a watchdog. Raises OSError, NoWatchdog."""
        if await asyncio.to_thread(_spawn, self._data) != watchdog.READY:
            raise NoWatchdog(f"the watchdog did not start; see {self._data / watchdog.ERROR}")

    async def _end_stuck(self) -> None:
        """Kill the watchdog process that holds the lock, if there is one: it has not answered."""
        if (process := watchdog.holder(self._data)) is not None:
            log.warning("killing the watchdog, because it does not respond", extra={"pid": process[0]})
            await asyncio.to_thread(_kill, *process)

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        """Read messages until the watchdog closes the connection."""
        while line := await reader.readline():
            message = json.loads(line)
            match message.get("event"):
                case "over":
                    self._send({"do": "here"})
                case "fenced":
                    log.warning(
                        "the watchdog has stopped an attempt whose lease expired", extra={"attempt": message["name"]}
                    )
                    self._fenced[message["name"]] = message["at_ms"]
                    self._changed.notify()
                case _:
                    future = self._waiting.get(message.get("n") or 0)
                    if future is not None and not future.done():
                        future.set_result(message)

    async def _request(self, do: str, timeout_s: float = TIMEOUT_S, /, **fields: Any) -> dict[str, Any]:
        """Send a request and return the response. Raises NoWatchdog."""
        number = next(self._numbers)
        future: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[number] = future
        writer = self._writer
        try:
            self._send({"n": number, "do": do, **fields})
            async with asyncio.timeout(timeout_s):
                return await future
        except TimeoutError:
            if writer is not None:
                writer.transport.abort()  # `_listen` ends, and the watchdog is replaced
            raise NoWatchdog(f"the watchdog did not respond within {timeout_s:g} s") from None
        finally:
            del self._waiting[number]

    def _send(self, message: dict[str, Any]) -> None:
        if self._writer is None or self._writer.is_closing():
            raise NoWatchdog("there is no watchdog")
        self._writer.write(json.dumps(message).encode() + b"\n")

    def _disconnect(self) -> None:
        """Close the connection. Its pending requests fail at once: no later watchdog responds to them."""
        if self._writer is not None:
            self._writer.close()
            self._writer = None
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(NoWatchdog("the watchdog has ended"))

    def _forget_watchdog(self) -> None:
        with contextlib.suppress(NoWatchdog):
            self._send({"do": "bye"})
        self._disconnect()
        self.ready = False
        self._changed.notify()


def _check_owner(sock: socket.socket) -> None:
    """Raise NoWatchdog if a program of another user listens."""
    _pid, uid, _gid = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    if uid not in (0, os.geteuid()):
        raise NoWatchdog(f"a process owned by user {uid} is listening on the watchdog's socket")


def _spawn(data: Path) -> bytes:
    """Start the watchdog and return its first line, which it writes once it is ready.

    The started process ends at once; its child continues. Takes at most START_S. Raises OSError.
    """
    process = launch(watchdog, str(data), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert process.stdout is not None
    with process:
        ready, _, _ = select.select([process.stdout], [], [], START_S)
        if not ready:
            process.kill()  # it may hang before it has a child
        return process.stdout.readline() if ready else b""


def _kill(pid: int, ticks: int) -> None:
    from executors.watchdog_processes import send

    send(pid, ticks, signal.SIGKILL, watchdog.KILL_S)
