"""The keeper: the program that runs one attempt in plain mode, and ends it with its agent or its lease (P3).

Its standard input is a socket from the agent. That brings the order, the lease, and then further messages. The keeper
responds with one line: an empty one once the start is on record, else an error. It uses the standard library only.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path
from typing import Final

from executors.base import Stream
from executors.host import boot_id, boottime_s
from executors.local.leftovers import Leftovers, Role
from executors.local.supervisor_order import Order, receive_order
from executors.local.task_log import TaskLog
from executors.local.task_start import exit_of, why_not_run
from executors.log_writer import SegmentWriter
from executors.masking import mask_text
from executors.plain.groups import LOOK_S, groups_below, kill_groups, leftovers_in, signal_groups
from executors.process_state import EXIT, NO_SPACE, RECORD, STOP, write_json

MESSAGE: Final = struct.Struct("!?dd")  # whether it is a stop, else the end of the lease; the grace in seconds
DISK_FULL: Final = b"the disk is full\n"
_CHECK_S: Final = 0.25  # a wait does not count the time asleep, and a lease does
_LEFTOVERS_S: Final = 0.1
_READ_BYTES: Final = 64 * 1024
_LAST_READS: Final = 64  # after the task's end; a process that has escaped may write for ever
_SENTINEL: Final = ("/bin/sh", "-c", 'read group && { read never; kill -s KILL -- "-$group" 2>/dev/null; }')
_COLD: Final = {"start": "cold", "why_cold": "plain mode has no fork servers"}
_AGENT_ENDED: Final = ("agent_lost", "it was stopped, because tasks end with their agent in plain mode")
_LEASE_ENDED: Final = ("fenced", "it was stopped, because its agent's lease had ended")
_SIGNALED: Final = ("agent_lost", "it was stopped, because its keeper got a signal")


class Keeper:
    """One attempt, from its record to the record of its end."""

    def __init__(self, order: Order, agent: socket.socket, lease: bytes, sentinel_fd: int) -> None:
        """Record the start. Raises OSError: then there is none. sentinel_fd: the sentinel's standard input."""
        self._order = order
        self._agent = agent
        self._state = Path(order.state)
        _, self._until_s, self._grace_s = MESSAGE.unpack(lease)
        self._sentinel = sentinel_fd
        self._received = b""
        self._signals = _signal_pipe()
        self._streams: dict[int, Stream] = {}
        self._watched = {agent.fileno(), self._signals}
        self._groups: set[int] = set()  # of a task that is being stopped
        self._kill_at_s = math.inf
        self._leftovers = Leftovers()
        self._look_at_s = 0.0  # for leftovers, which takes a `ps`
        self._cause: tuple[str, str] | None = None  # reason and message of a stop that the agent did not request
        self._started_at_ms = time.time_ns() // 10**6
        self._log = TaskLog(SegmentWriter(Path(order.log_directory), limit_bytes=order.log_limit_bytes), order.masked)
        record = {name: getattr(order, name) for name in ("name", "labels", "directory", "log_directory", "limit_us")}
        record |= {"pid": os.getpid(), "start_ticks": 0, "boot_id": boot_id(), "started_at_ms": self._started_at_ms}
        if order.memory_bytes is not None:
            record["limits"] = "its memory limit has no effect in plain mode"
            self._log.say(f"warning: {record['limits']}")
        write_json(self._state / RECORD, record)

    def start(self) -> subprocess.Popen[bytes] | None:
        """Start the task. Returns None if it does not run, and the reason is on record then."""
        order = self._order
        if (self._state / STOP).exists() or boottime_s() > min(order.not_after_s, self._until_s):
            self._write_end(None, "executor_error", "the start came after a stop, or too late", refused=True)
            return None
        try:
            task = subprocess.Popen(
                order.command,
                cwd=order.directory,
                env=order.environment,
                stdin=subprocess.DEVNULL,
                stdout=self._pipe(Stream.STDOUT),
                stderr=self._pipe(Stream.STDERR),
                start_new_session=True,
                preexec_fn=self._prepare_task,  # noqa: PLW1509  this program has one thread
            )
        except (OSError, ValueError) as error:
            why = why_not_run(order, error) if isinstance(error, OSError) else f"{order.command[0]}: {error}"
            self._write_end(None, "executor_error", why)
            return None
        return task

    def _pipe(self, stream: Stream) -> int:
        """Return the task's end of a new pipe. It stays open here too, so the pipe is readable only with data."""
        ours, theirs = os.pipe()
        self._streams[ours] = stream
        return theirs

    def _prepare_task(self) -> None:
        """In the forked child: report its group to the sentinel before any work begins, and lower its priority."""
        os.write(self._sentinel, b"%d\n" % os.getpid())
        with contextlib.suppress(PermissionError):  # in a sandbox
            os.nice(self._order.nice)

    def follow(self, task: subprocess.Popen[bytes]) -> None:
        """Copy output and obey the agent until the task and its background work have ended. Kill the rest."""
        while self._is_running(task) and boottime_s() < self._kill_at_s:
            wait_s = (
                LOOK_S
                if self._groups or self._leftovers.has_work
                else max(0, min(_CHECK_S, self._until_s - boottime_s()))
            )
            for fd in select.select([*self._streams, *self._watched], [], [], wait_s)[0]:
                if fd in self._streams:
                    self._copy(fd)
                elif fd != self._signals:
                    self._receive(task)
                elif set(os.read(fd, _READ_BYTES)) != {signal.SIGCHLD}:
                    self._stop(task, self._grace_s, _SIGNALED)
            if (late_s := boottime_s() - self._until_s) >= 0:
                self._stop(task, self._grace_s - late_s, _LEASE_ENDED)
            self._log.flush_old()
        left = groups_below(task.pid) if signal_groups({task.pid}, 0) else set()
        kill_groups(self._groups | left, task)

    def _is_running(self, task: subprocess.Popen[bytes]) -> bool:
        """Return whether the task runs. The grace of a stop is for its other processes too."""
        runs = task.poll() is None
        self._groups = signal_groups(self._groups, 0)
        if runs or self._kill_at_s < math.inf:
            return runs or bool(self._groups)
        return self._awaits_leftovers(task.pid)

    def _awaits_leftovers(self, group: int) -> bool:
        """Return whether work that has outlived the task may go on. Its exit codes go to the system, not to here."""
        if boottime_s() < self._look_at_s:
            return True
        running = leftovers_in(group)
        due = self._leftovers.due(running, boottime_s())
        if len(due) == len(running):
            return False
        for pid in due:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        self._look_at_s = boottime_s() + _LEFTOVERS_S
        return True

    def _copy(self, fd: int) -> None:
        self._log.add(self._streams[fd], os.read(fd, _READ_BYTES))

    def _receive(self, task: subprocess.Popen[bytes]) -> None:
        data = b""
        with contextlib.suppress(ConnectionError):
            data = self._agent.recv(MESSAGE.size * 1000)
        if not data:
            self._watched.remove(self._agent.fileno())
            self._stop(task, self._grace_s, _AGENT_ENDED)
        self._received += data
        while len(self._received) >= MESSAGE.size:
            is_stop, until_s, grace_s = MESSAGE.unpack_from(self._received)
            self._received = self._received[MESSAGE.size :]
            if is_stop:
                self._stop(task, grace_s, None)
            else:
                self._until_s = until_s
                self._grace_s = grace_s

    def _stop(self, task: subprocess.Popen[bytes], grace_s: float, cause: tuple[str, str] | None) -> None:
        """Send SIGTERM, and SIGKILL after the grace. Of several stops, the first cause and the earliest time count."""
        kill_at_s = min(self._kill_at_s, boottime_s() + grace_s)
        if self._kill_at_s == math.inf:
            groups = groups_below(task.pid)
            if task.poll() is not None and not _has_work(task.pid):  # it keeps its result
                return
            self._groups = signal_groups(groups, signal.SIGTERM)
            self._cause = cause
        self._kill_at_s = kill_at_s

    def finish(self, status: int) -> None:
        """Copy the rest of the output, and record the end. status: as `Popen.returncode`."""
        for _ in range(_LAST_READS):
            for fd in select.select(list(self._streams), [], [], 0)[0]:
                self._copy(fd)
        code, message = exit_of(status)
        self._write_end(code, *(self._cause or ("exit_code" if code else None, message)))

    def _write_end(self, code: int | None, reason: str | None, message: str, *, refused: bool = False) -> None:
        self._log.close()
        left = {fact: mask_text(names, self._order.masked) for fact, names in self._leftovers.facts.items()}
        end = {
            "name": self._order.name,
            "exit_code": code,
            "reason": reason,
            "message": "; ".join(filter(None, (message, self._log.loss))),
            "refused": refused,
            "started_at_ms": self._started_at_ms,
            "finished_at_ms": max(self._started_at_ms, time.time_ns() // 10**6),
            "facts": self._log.facts | left | (_COLD if self._order.warm else {}),
            "stopped": self._kill_at_s < math.inf,
        }
        while True:
            try:
                return write_json(self._state / EXIT, end)
            except FileNotFoundError:  # the agent's data is gone, so the result has no reader
                return None
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise
            time.sleep(_CHECK_S)


def _has_work(group: int) -> bool:
    return any(one.role is Role.WORK for one in leftovers_in(group).values())


def _signal_pipe() -> int:
    """Return a descriptor that gets the numbers of this process's signals. The task then ignores none of them."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable)
    for number in (signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda _number, _frame: None)
    return readable


def main() -> None:
    """Run the attempt of the agent's order. Standard output is the attempt's lock, which the agent has taken."""
    agent = socket.socket(fileno=0)
    order = receive_order(agent)
    lease = agent.recv(MESSAGE.size, socket.MSG_WAITALL)
    if order is None or len(lease) < MESSAGE.size:
        return
    # The sentinel kills the task if this process dies, and holds the lock until then.
    with subprocess.Popen(_SENTINEL, stdin=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdin is not None
        try:
            keeper = Keeper(order, agent, lease, process.stdin.fileno())
        except OSError as error:
            agent.sendall(DISK_FULL if error.errno in NO_SPACE else f"{error}\n".encode(errors="replace"))
            return
        if (task := keeper.start()) is not None:
            with contextlib.suppress(OSError):  # `follow` notices that the agent has ended
                agent.sendall(b"\n")
            keeper.follow(task)
        process.kill()
    if task is not None:
        keeper.finish(task.returncode)
