"""Fork servers: processes that have imported a plugin's libraries, and whose copies become the tasks of attempts.

A server is the command of an attempt, started as a task is, with a socket as descriptor 3. It has a copy of the job's
files, and only the variables that are the same for all its attempts. It can end at any time.
docs/design/tasks.md#warm-starts has the protocol.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import math
import os
import select
import signal
import socket
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from executors.local.priority import lower_session
from executors.local.supervisor_order import Order
from executors.local.task_start import fork_task
from executors.pidfd import open_pidfd
from executors.privileges import PASSABLE
from executors.procfs import NO_LIMIT_MARK, start_ticks

SERVERS_MAX: Final = 4  # of one supervisor, for DAGs
MAIN_MAX: Final = 6  # the same for servers with a task's main library
WHOLE_MAX: Final = 2  # the same for those with all of its imports
WHOLE_AT: Final = 10  # the attempt that starts such a server
IDLE_S: Final = 600.0  # after its last request, a server ends
PAUSE_S: Final = 600.0  # after the failure of a server, its attempts start cold
BUSY_S: Final = 30.0  # after its last request, a server keeps its place. Else busy servers would replace each other
VARIABLE: Final = "PRIME_FORK_SERVER"  # this and the exit code are also in `agent/plugins/programs/fork_server.py`
_AGAIN: Final = 75  # the exit code of a server that the next attempt may start again
REASON_BYTES: Final = 1000
_WANTED_MAX: Final = 1000  # servers for which a pool counts the attempts
_numbers: Final = itertools.count(1)


class Cold(Exception):
    """An attempt gets no copy of a fork server. The message says why."""


def shared_variables(order: Order) -> dict[str, str]:
    """Return the variables that an attempt has in common with its server. HOME can be the attempt's directory."""
    assert order.warm is not None
    own = {*order.warm.own_variables}
    return {name: value for name, value in order.environment.items() if name not in own and value != order.directory}


def folder_of_servers(attempts_root: Path) -> Path:
    """Return the folder that has a folder for each server. Its name begins with the supervisor's pid and start."""
    return attempts_root.with_name(f"{attempts_root.name}-servers")


def remove_left_folders(attempts_root: Path) -> None:
    """Remove the folders of servers whose supervisors were killed. Blocks."""
    for folder in folder_of_servers(attempts_root).glob("*-*-*"):
        pid, ticks, *_ = folder.name.split("-")
        if pid.isdecimal() and str(start_ticks(int(pid))) != ticks:
            _remove(folder)


def _remove(folder: Path) -> None:
    import shutil  # most supervisors never need it

    shutil.rmtree(folder, ignore_errors=True)


def _copy_inputs(order: Order, folder: Path) -> None:
    """Make the folder of a server. No task can have changed the attempt's directory, which is not its user's yet."""
    import shutil

    assert order.warm is not None
    inputs = Path(order.directory, "in")
    own = {inputs / path for path in order.warm.own_files}

    def left_out(parent: str, names: list[str]) -> list[str]:
        return [name for name in names if Path(parent, name) in own]

    folder.parent.mkdir(mode=0o700, exist_ok=True)
    if order.user is not None:
        folder.parent.chmod(PASSABLE)
    folder.mkdir(mode=0o700)
    shutil.copytree(inputs, folder / "in", symlinks=True, ignore=left_out, copy_function=shutil.copy)


class ForkServer:
    """One server. It is the child of a thread of its own, so it is no orphan of any attempt.

    Attributes:
        used_s: CLOCK_MONOTONIC time of its last request.
        why_ended: "" while it serves.
        again_s: CLOCK_MONOTONIC time from which a new server may take its place.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._requests, self._its_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._requests.setblocking(False)
        self._thread: threading.Thread | None = None
        self.used_s = time.monotonic()
        self.why_ended = ""
        self.again_s = math.inf

    def start(self, order: Order, imports: Sequence[str]) -> None:
        """Start it with the files and the command of its first attempt, before that begins. A failure ends it."""
        name = f"{os.getpid()}-{start_ticks(os.getpid())}-{next(_numbers)}"
        folder = folder_of_servers(Path(order.root)) / name
        moved = {name: str(folder) for name, value in order.environment.items() if value == order.directory}
        own = replace(
            order,
            root=str(folder.parent),
            directory=str(folder),
            environment=shared_variables(order) | moved | {VARIABLE: json.dumps(imports)},
            limit_us=NO_LIMIT_MARK,
            not_after_s=math.inf,
        )
        try:
            _copy_inputs(order, folder)
            thread = threading.Thread(target=self._keep, args=(own, Path(order.root)), daemon=True)
            thread.start()
            self._thread = thread
        except (OSError, RuntimeError) as error:  # the latter: too many threads
            self.end(f"the fork server cannot be started: {error}")
            self._clean_up(folder)

    def request(self, limit_us: int) -> socket.socket:
        """Request a copy with the mark of an attempt, and return the socket to that copy. Raises Cold, OSError."""
        with self._lock:
            if self.why_ended:
                raise Cold(self.why_ended)
            line, theirs = socket.socketpair()
            with theirs, contextlib.ExitStack() as on_error:
                on_error.enter_context(line)
                socket.send_fds(self._requests, [b"%d" % limit_us], [theirs.fileno()])
                on_error.pop_all()
            return line

    def end(self, why: str, pause_s: float = 0.0) -> None:
        """Let it end. Its copies continue, and attempts that wait for one start cold. The first call counts."""
        with self._lock:
            if not self.why_ended:
                self.why_ended = why
                self.again_s = time.monotonic() + pause_s
                self._requests.shutdown(socket.SHUT_RDWR)

    @property
    def is_gone(self) -> bool:
        """Whether it has ended, and its process and its folder are gone."""
        return bool(self.why_ended) and not (self._thread is not None and self._thread.is_alive())

    def join(self) -> None:
        """Wait until it is gone, after `end`."""
        if self._thread is not None:
            self._thread.join()

    def _keep(self, order: Order, attempts_root: Path) -> None:
        """Run the server to its end, in its thread."""
        try:
            remove_left_folders(attempts_root)
            code, output = self._run(order)
            if code in (-signal.SIGKILL, -signal.SIGTERM):
                self.end("the fork server was killed")
            else:
                last = output.decode(errors="replace").strip().rpartition("\n")[2]
                self.end(last or f"the fork server has ended with exit code {code}", 0 if code == _AGAIN else PAUSE_S)
        except OSError as error:
            self.end(f"the fork server cannot be started: {error}")
        finally:
            self._clean_up(Path(order.directory))

    def _run(self, order: Order) -> tuple[int, bytes]:
        """Return the server's exit code, and the end of its output."""
        with contextlib.ExitStack() as opened:
            output, its_output = os.pipe()
            for fd in (output, its_output):
                opened.callback(os.close, fd)
            pid = fork_task(order, (its_output, its_output, self._its_end.fileno()), None)
            try:
                if order.nice:
                    lower_session(pid, order.nice)
                opened.callback(os.close, process := open_pidfd(pid))
                last = self._watch(process, output)
            finally:
                os.killpg(pid, signal.SIGKILL)
                status = os.waitpid(pid, 0)[1]
        return os.waitstatus_to_exitcode(status), last

    def _watch(self, process: int, output: int) -> bytes:
        """Return the end of the server's output when it has ended, or must end."""
        poll = select.poll()
        last = b""
        for fd in (process, output, self._requests.fileno()):
            poll.register(fd, select.POLLIN)
        while (left_s := self.used_s + IDLE_S - time.monotonic()) > 0:
            ready = dict(poll.poll(left_s * 1000))
            if output in ready and not self.why_ended:
                last = (last + os.read(output, 64 * 1024))[-REASON_BYTES:]
            elif ready:
                return last
        self.end("the fork server has just ended, because it was idle")
        return last

    def _clean_up(self, folder: Path) -> None:
        """Drop the open requests. Their attempts notice that only now, when the reason is known."""
        self.end("the fork server has failed")
        with self._lock:
            self._requests.close()
            self._its_end.close()
        _remove(folder)


class Pool:
    """The places for one kind of server. A server is started for the last of `attempts` attempts within IDLE_S.

    It replaces another only if all of these came after the other's last use, so tasks that take turns replace none.
    """

    def __init__(self, places: int, attempts: int) -> None:
        self._places = places
        self._attempts = attempts
        self._servers: dict[str, ForkServer] = {}  # also those that have failed, for their pause
        self._wanted_s: dict[int, list[float]] = {}  # the times of attempts without a server, by the hash of its key

    def take(self, key: str, now_s: float) -> tuple[ForkServer, bool]:
        """Return the server for an attempt, and whether it is new and must be started. Raises Cold."""
        self._servers = {name: server for name, server in self._servers.items() if server.again_s > now_s}
        if is_new := key not in self._servers:
            self._make_room(self._count(hash(key), now_s), now_s)
            self._servers[key] = ForkServer()
            del self._wanted_s[hash(key)]
        if (server := self._servers[key]).why_ended:
            raise Cold(server.why_ended)
        server.used_s = now_s
        return server, is_new

    def _count(self, key: int, now_s: float) -> float:
        """Count an attempt, and return the time of the first of those that start a server. Raises Cold."""
        times_s = [*(at_s for at_s in self._wanted_s.pop(key, ()) if now_s - at_s < IDLE_S), now_s][-self._attempts :]
        self._wanted_s[key] = times_s
        if len(self._wanted_s) > _WANTED_MAX:
            del self._wanted_s[next(iter(self._wanted_s))]
        if len(times_s) < self._attempts:
            raise Cold("a fork server starts with the next task that has the same packages and config")
        return times_s[0]

    def _make_room(self, first_s: float, now_s: float) -> None:
        serving = [server for server in self._servers.values() if not server.why_ended]
        if len(serving) >= self._places:
            oldest = min(serving, key=lambda server: server.used_s)
            if oldest.used_s > min(first_s, now_s - BUSY_S):
                raise Cold(f"all {self._places} fork servers are in use for other files, config or namespaces")
            oldest.end("the fork server has made room for another")


class ForkServers:
    """The servers of one supervisor."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._of_dags = Pool(SERVERS_MAX, 1)
        self._main = Pool(MAIN_MAX, 2)
        self._whole = Pool(WHOLE_MAX, WHOLE_AT)
        self._started: list[ForkServer] = []  # all that are not gone
        self._is_closed = False

    def server_for(self, order: Order) -> ForkServer:
        """Return the server of an attempt, which is started if there is none. Raises Cold, OSError."""
        assert order.warm is not None
        if order.limit_us == NO_LIMIT_MARK:
            raise Cold("the agent's RLIMIT_RTTIME is too small to mark the processes of an attempt")
        limits = (order.user, order.umask, order.processes_max, order.nice)
        key = repr((order.warm.key, limits, order.command, sorted(shared_variables(order).items())))
        if (imports := order.warm.imports) is None:
            return self._of_pool(self._of_dags, key, (), order)
        if len(imports) > 1:
            with contextlib.suppress(Cold):
                return self._of_pool(self._whole, key, imports, order)
        return self._of_pool(self._main, key, imports[:1], order)

    def _of_pool(self, pool: Pool, key: str, imports: Sequence[str], order: Order) -> ForkServer:
        with self._lock:
            if self._is_closed:
                raise Cold("the agent has left this supervisor")
            server, is_new = pool.take(f"{key}{imports}", time.monotonic())
            if is_new:
                self._started = [*(other for other in self._started if not other.is_gone), server]
        if is_new:
            server.start(order, imports)
        return server

    def close(self) -> None:
        """End all servers, and start no more."""
        with self._lock:
            self._is_closed = True
            for server in self._started:
                server.end("the agent has left this supervisor")

    def join(self) -> None:
        """Wait until all servers are gone, after `close` and the last attempt."""
        for server in self._started:
            server.join()
