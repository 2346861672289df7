"""The executor `process` of plain mode. Each attempt has a keeper, and ends with its agent.

An attempt has the files of `process_state.py`. Its lock is held from before the keeper's start until its processes have
ended, so a free lock proves that nothing of it runs or will begin (P3).
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import logging
import math
import socket
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from executors.base import AttemptSpec, Outcome, Started
from executors.errors import DiskFull, ExecutorError, StateLost
from executors.exit_waiters import pause
from executors.local.executor import LocalExecutor, remove_state, start_of, write_stop_file
from executors.local.process_records import Record, as_executor_errors
from executors.local.python_tools import PythonCache
from executors.local.supervisor_checks import connection
from executors.plain.groups import LOOK_S
from executors.plain.keeper import DISK_FULL, MESSAGE
from executors.process_state import LOCK, NO_SPACE, RECORD, SOCKET

_log = logging.getLogger(__name__)

_MAIN: Final = "import sys; sys.path.append(sys.argv[1]); from executors.plain.keeper import main; main()"
_KEEPER: Final = (sys.executable, "-I", "-S", "-X", "utf8", "-c", _MAIN, str(Path(__file__).parents[2]))
_NO_LEASE: Final = (math.inf, 3.0)
_STOP_SLACK_S: Final = 10.0  # a keeper that has not ended this long after the grace is stuck, and is killed
NO_USERS: Final = "plain mode runs all tasks as the agent's user; other users need an agent on Linux"


@dataclass(slots=True)
class _Keeper:
    """The agent's side of a keeper. response: its first line, empty if it has ended without one."""

    process: subprocess.Popen[bytes]
    writer: asyncio.StreamWriter
    labels: Mapping[str, str]
    response: bytes = b""
    responded: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def send(self, until_s: float, grace_s: float, *, is_stop: bool = False) -> None:
        if not self.writer.is_closing():
            self.writer.write(MESSAGE.pack(is_stop, until_s, grace_s))


class PlainExecutor(LocalExecutor):
    """`executors.base.Executor` and `Confining` with the arguments of `ProcessExecutor`, but no users or limits."""

    absence_is_proof = True

    def __init__(
        self,
        attempts_root: Path,
        environment: Mapping[str, str] | None = None,
        python: PythonCache | None = None,
        nice: int = 0,
    ) -> None:
        super().__init__(attempts_root, None, environment, python, nice)
        self._keepers: dict[str, _Keeper] = {}
        self._leases: dict[str, tuple[float, float]] = {}
        self._listening: set[asyncio.Task[None]] = set()

    def refuse_supervised(self) -> None:
        """Raise ExecutorError while a supervisor runs attempts of an earlier agent. They would count as lost (P3)."""
        if sys.platform != "linux":
            return
        for path in self._states.glob(f"*/{SOCKET}"):
            with connection(path.parent) as supervisor:
                if supervisor is not None:
                    raise ExecutorError(f"{path.parent.name} is running; start without plain mode until it finishes")

    async def check_user(self, user: str) -> str:  # noqa: ARG002  no user can be used
        """See `Confining.check_user`."""
        return NO_USERS

    def how_to_end(self, _name: str, _directory: Path) -> dict[str, Any]:
        """Return what a watchdog would need. The keeper needs only `lease`."""
        return {"kind": "keeper"}

    def lease(self, name: str, until_s: float, grace_s: float) -> None:
        """Set the time of the steady clock at which the keeper stops an attempt, also before its start."""
        self._leases[name] = until_s, grace_s
        if keeper := self._keepers.get(name):
            keeper.send(until_s, grace_s)

    def release(self, name: str) -> None:
        """Forget the lease of an attempt that has ended."""
        self._leases.pop(name, None)

    async def start(self, spec: AttemptSpec) -> Started:
        """See `Executor.start`."""
        try:
            keeper = await self._launch(spec)
        except (OSError, ValueError) as error:
            is_full = isinstance(error, OSError) and error.errno in NO_SPACE
            raise (DiskFull if is_full else ExecutorError)(f"{spec.name}: {error}") from error
        await self._until_decided(spec.name)
        if (found := self._find(spec.name)) is not None:
            return found
        response = keeper.response if keeper is not None else b""
        why = response.decode().strip() or "its keeper has ended before the start; see the agent's log"
        raise (DiskFull if response == DISK_FULL else ExecutorError)(f"{spec.name}: {why}")

    async def _launch(self, spec: AttemptSpec) -> _Keeper | None:
        """Start a keeper and send its order, unless the attempt has or had one. Raises OSError, ValueError."""
        state = self.state(spec.name)
        order = replace(self._order(spec, None), warm=spec.warm).encode()
        state.mkdir(mode=0o700, parents=True, exist_ok=True)
        ours, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as unless_started:
            reader, writer = await asyncio.open_connection(sock=ours)
            unless_started.callback(writer.close)
            with (state / LOCK).open("ab") as lock:
                if not _take(lock.fileno(), fcntl.LOCK_EX) or any(self._load(spec.name)):
                    return None
                process = _spawn(theirs.fileno(), lock.fileno())
            unless_started.pop_all()
        keeper = self._keepers[spec.name] = _Keeper(process, writer, spec.labels)
        writer.write(order)
        keeper.send(*self._leases.get(spec.name, _NO_LEASE))
        self._listening.add(listening := asyncio.create_task(self._listen(spec.name, keeper, reader)))
        listening.add_done_callback(self._listening.discard)
        return keeper

    async def _listen(self, name: str, keeper: _Keeper, reader: asyncio.StreamReader) -> None:
        with contextlib.suppress(OSError):  # it has ended with a message unread
            keeper.response = await reader.readline()
            if keeper.response == b"\n":
                keeper.responded.set()
            await reader.read()
        keeper.writer.close()
        with contextlib.suppress(OSError):
            await keeper.writer.wait_closed()
        await asyncio.to_thread(keeper.process.wait)
        del self._keepers[name]
        keeper.responded.set()
        keeper.ended.set()

    def _is_kept(self, name: str) -> bool:
        """Return whether a keeper or its sentinel has the attempt's lock."""
        path = self.state(name) / LOCK
        with as_executor_errors(name), contextlib.suppress(FileNotFoundError), path.open("rb") as lock:
            return not _take(lock.fileno(), fcntl.LOCK_SH)
        return False

    async def _until_decided(self, name: str) -> None:
        """Return when the files of an attempt show whether it has started."""
        if keeper := self._keepers.get(name):
            await keeper.responded.wait()
        else:
            await self._until_ended(name)

    async def _until_ended(self, name: str) -> None:
        """Return when nothing of an attempt runs. The keepers of an earlier agent are ending their tasks already."""
        if keeper := self._keepers.get(name):
            await keeper.ended.wait()
        while self._is_kept(name):  # noqa: ASYNC110  a wait for the lock could not be cancelled
            await asyncio.sleep(LOOK_S)

    async def _attempt_end(self, record: Record) -> None:
        await self._until_ended(record.name)

    async def attach(self, name: str, directory: Path) -> Started | None:  # noqa: ARG002  the name is enough
        """See `Executor.attach`."""
        await self._until_decided(name)
        end, record = self._load(name)
        return None if end is not None and end.refused else start_of(end, record)

    async def wait(self, name: str, directory: Path) -> Outcome:  # noqa: ARG002
        """See `Executor.wait`."""
        await self._until_ended(name)
        end, record = self._load(name)
        if end is not None:
            return end.outcome()
        if record is None:
            raise StateLost(f"{name}: it was never started, or {self.state(name)} is missing")
        with as_executor_errors(name):
            return self._record_lost(record, "its keeper was killed, or the machine was restarted").outcome()

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:  # noqa: ARG002
        """See `Executor.stop`."""
        write_error = write_stop_file(self.state(name), name, grace_s)
        if keeper := self._keepers.get(name):
            keeper.send(0, grace_s, is_stop=True)
            await _end(keeper, grace_s)
        await self._until_ended(name)
        if write_error is not None and not (self.state(name) / RECORD).exists():
            with as_executor_errors(name):
                raise write_error  # a later start would go ahead

    async def remove(self, name: str, directory: Path) -> None:  # noqa: ARG002
        """See `Executor.remove`. Raises ExecutorError while the attempt is running."""
        if self._is_kept(name):
            raise ExecutorError(f"{name} is running; stop it before it is removed")
        with as_executor_errors(name):
            await asyncio.to_thread(remove_state, self.state(name))

    async def close(self) -> None:
        """End all running attempts, and name them in the log."""
        ends = []
        for name, keeper in self._keepers.items():
            fields = {key: keeper.labels.get(f"io.prime.{key}", "") for key in ("job", "instance", "run")}
            _log.warning("a task ends with its agent", extra=fields)
            keeper.writer.close()
            ends.append(_end(keeper, self._leases.get(name, _NO_LEASE)[1]))
        await asyncio.gather(*ends)


def _spawn(line: int, lock: int) -> subprocess.Popen[bytes]:
    """Start a keeper. It gets neither the agent's variables nor the signals of its terminal."""
    return subprocess.Popen(_KEEPER, stdin=line, stdout=lock, env={}, cwd="/", start_new_session=True)


def _take(lock: int, kind: int) -> bool:
    try:
        fcntl.flock(lock, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


async def _end(keeper: _Keeper, grace_s: float) -> None:
    """Wait for a keeper that is stopping its task. If it is stuck, kill it: its sentinel then kills the task."""
    await pause(keeper.ended, grace_s + _STOP_SLACK_S)
    if not keeper.ended.is_set():
        keeper.process.kill()
        await keeper.ended.wait()


def create(config: Mapping[str, str]) -> PlainExecutor:
    """Create the executor from all settings of `executors.process.create`. Raises ExecutorError."""
    if config["run_as"]:
        raise ExecutorError(f"--run-as: {NO_USERS}")
    python = PythonCache(Path(config["python_cache"]).absolute(), int(config["python_cache_bytes"]))
    environment = json.loads(config["environment"])
    nice = int(config["nice"])
    executor = PlainExecutor(Path(config["attempts_root"]), environment, python, nice)
    executor.refuse_supervised()
    return executor
