"""One attempt in the supervisor: its task, output, limits and records, from the order to the end.

Each attempt has a thread of its own, which may block: a slow disk or much output of one attempt does not delay others.

The order of a start:

1. The thread writes the record. Every process of an attempt therefore has one.
2. It checks for the stop file. The agent writes the stop file before it looks for the record. If a stop and a start
   coincide, at least one of them therefore sees the other.
3. It checks the not-after and starts the task at once. For a warm start that is a shell, which a copy of a fork server
   replaces later (`awaited_copy.py`).

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import select
import signal
import socket
import time
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

from executors.host import boot_id
from executors.local.attempt_socket import AttemptSocket
from executors.local.awaited_copy import AwaitedCopy
from executors.local.cgroups import Cgroup
from executors.local.fork_servers import Cold, ForkServers
from executors.local.leftovers import Leftover, Leftovers, Role
from executors.local.memory_limit import CgroupLimit, MemoryLimit, WatchedLimit
from executors.local.priority import SESSION_WAIT_S, lower_session, lower_thread
from executors.local.reaper import Reaper
from executors.local.supervisor_order import Order
from executors.local.task_output import TaskOutput
from executors.local.task_start import NotInCgroup, TooLate, exit_of, start_task, why_not_run
from executors.local.termination import Termination
from executors.local.usage_meter import UsageMeter
from executors.log_writer import SegmentWriter
from executors.masking import mask_text
from executors.pidfd import open_pidfd
from executors.process_state import EXIT, NO_SPACE, RECORD, STOP, note_task, sync_files, write_json
from executors.procfs import Marks, program_of, read_file, start_ticks, start_ticks_of_child, trees

_KILLED_S: Final = 0.01  # after a failure: the time until killed processes are looked for again
_LONG_MS: Final = 1000  # the end of work that took this long is synced; for shorter work that would be a main cost
_RESCAN_S: Final = 0.1  # while killing processes: interval between searches for new ones
# See `prime/_stop.py`, which the supervisor cannot import. The second name is that in runs of 0.25.0.
_UNHANDLED_STOP_FILES: Final = (".unhandled-stop", "out/.unhandled-stop")
_REACTION_CHECK_S: Final = 1.5  # a stuck function's own thread ends it after a second, if that thread can run
_RECORD_RETRY_S: Final = 1.0  # on a full disk: interval between tries to write exit.json
_LEFT_BYTES_MAX: Final = 1024 * 1024  # of a file that an ended task may leave on a full disk; outputs are smaller
_EXHAUSTED: Final = NO_SPACE | {errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE}  # no fault of the command


def _kill(pid: int, number: signal.Signals) -> None:
    # EPERM: a set-uid process. This process cannot kill it, so the attempt lasts until it ends by itself.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


@functools.cache
def _own_start_ticks() -> int | None:
    return start_ticks(os.getpid())


class SupervisedAttempt:
    """One attempt. All methods except `wake` are for its own thread. Call `close` at the end in any case."""

    def __init__(self, order: Order, reaper: Reaper, servers: ForkServers, termination: Termination) -> None:
        self.name = order.name
        self.marks = Marks(order.directory, order.limit_us, supervisor=os.getpid())
        self._order = order
        self._reaper = reaper
        self._servers = servers
        self._termination = termination
        self._state = Path(order.state)
        self._task = 0  # pid; also the number of the session and the process group that it leads
        self._task_fd = -1  # a handle on that process
        self._status: int | None = None  # wait status, once it has ended
        self._finished_at_ms = 0
        self._stop_at: float | None = None  # CLOCK_MONOTONIC time of the SIGKILL
        self._react_by: float | None = None  # CLOCK_MONOTONIC time by which a function must handle its stop
        self._stopped = False  # the agent's stop came while the task was running
        self._interrupted = False  # the supervisor's SIGTERM came first, while the task was running
        self._started_at_ms = 0
        self._leftovers = Leftovers()
        self._left: dict[int, Leftover] = {}  # the orphans that outlived the task, until their status is taken
        self._limit: MemoryLimit | None = None
        self._limit_check_s = 0.0  # CLOCK_MONOTONIC time
        self._lower_at_s: float | None = None  # CLOCK_MONOTONIC time at which its session gets its priority
        self._memory_used: int | None = None  # in bytes, once that was more than the limit
        self._meter = UsageMeter(self._roots)
        self._output: TaskOutput | None = None
        self._socket: AttemptSocket | None = None
        self._cgroup: Cgroup | None = None  # which the task has to enter
        self._copy: AwaitedCopy | None = None  # while the task is a shell that waits
        self._begun: AwaitedCopy | None = None  # from the start of the copy until its report
        self._facts: dict[str, str] = {}
        self._wake_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._poll = select.epoll()
        self._poll.register(self._wake_fd, select.EPOLLIN)
        self._poll.register(termination.fd, select.EPOLLIN | select.EPOLLONESHOT)

    @property
    def has_begun(self) -> bool:
        """Whether the task's program was started."""
        return self._task > 0

    def wake(self) -> None:
        """Let the thread look at its processes again. `Reaper` calls this."""
        os.eventfd_write(self._wake_fd, 1)

    def close(self) -> None:
        """Release what belongs to the attempt. Its connections end, so its end must be on record."""
        self._reaper.remove(self)
        if self._socket is not None:
            self._socket.close()
        for copy in filter(None, (self._copy, self._begun)):
            copy.close()
        self._poll.close()
        for fd in (self._wake_fd, self._task_fd):
            if fd >= 0:
                os.close(fd)

    def _write_record(self) -> None:
        """Write the record of this process and the attempt: `process_records.Record`."""
        record = {
            "name": self._order.name,
            "labels": self._order.labels,
            "directory": self._order.directory,
            "log_directory": self._order.log_directory,
            "pid": os.getpid(),
            "start_ticks": _own_start_ticks(),
            "limit_us": self._order.limit_us,
            "boot_id": boot_id(),
            "started_at_ms": self._started_at_ms,
            "limits": self._limits(),
            "cgroup": self._limit.cgroup if self._limit is not None else "",
            "shared": True,  # without it, 0.30.0 would take this for a supervisor of one attempt
        }
        write_json(self._state / RECORD, record)

    def _limits(self) -> str:
        """Return which limits are in force, for the attempt's record."""
        if self._limit is None:
            return ""
        return f"its processes may use {self._order.memory_bytes} bytes of memory together: {self._limit.enforced_by}"

    def start(self) -> bool:
        """Start the task. Returns True if it runs. The result is recorded before this returns."""
        self._started_at_ms = time.time_ns() // 10**6
        writer = SegmentWriter(Path(self._order.log_directory), limit_bytes=self._order.log_limit_bytes)
        self._output = TaskOutput(writer, self._poll, self._order.masked)
        self._socket = AttemptSocket(self._state, self._poll)
        self._reaper.add(self)
        self._cgroup = self._limit_memory()
        self._write_record()
        if (self._state / STOP).exists():
            message = "a stop was requested before the start"
            refused = True
        else:
            message, refused = self._start_task(self._output.task_fds)
        if not message:
            return True
        self._finish()
        self._write_exit(None, "executor_error", message, refused=refused)
        return False

    def _limit_memory(self) -> Cgroup | None:
        """Prepare the limit of the memory. Returns the cgroup that the task has to enter."""
        order = self._order
        if order.memory_bytes is None:
            return None
        if order.cgroups is not None:
            try:
                cgroup = Cgroup(order.cgroups, order.name, order.memory_bytes)
            except OSError:  # no longer delegated, or too many: the record says which limit is in force
                pass
            else:
                self._limit = CgroupLimit(cgroup, WatchedLimit(self._roots, order.memory_bytes))
                return cgroup
        self._limit = WatchedLimit(self._roots, order.memory_bytes)
        return None

    def _start_task(self, output: tuple[int, ...]) -> tuple[str, bool]:
        """Start the task. Returns (why it does not run, refused); ("", False) if it runs."""
        order = self._order
        if order.nice:
            lower_thread(order.nice)
            self._lower_at_s = time.monotonic() + SESSION_WAIT_S  # short tasks leave the host's turns to long ones
        if order.warm is not None and (copy := self._request_copy()) is not None:
            order = copy.shell
            output = (*output, copy.shell_fd)
        try:
            try:
                self._task = start_task(order, output, self._cgroup)
            except NotInCgroup:
                assert self._cgroup is not None
                assert order.memory_bytes is not None
                self._cgroup.remove()
                self._cgroup = None
                self._limit = WatchedLimit(self._roots, order.memory_bytes)
                self._write_record()
                self._task = start_task(order, output, None)
        except TooLate:
            return f"the start came after its not-after ({order.not_after_s:.3f} s after boot)", True
        except OSError as error:
            if error.errno in _EXHAUSTED:  # also space: a change of owner can exceed the user's quota
                raise
            return why_not_run(order, error), False
        self._task_fd = open_pidfd(self._task)
        self._poll.register(self._task_fd, select.EPOLLIN | select.EPOLLET)  # it stays readable after the end
        self._note_task(start_ticks_of_child(self._task))
        return "", False

    def _note_task(self, ticks: int) -> None:
        self.marks = replace(self.marks, task=(self._task, ticks))
        note_task(self._state, self._task, ticks)

    def _request_copy(self) -> AwaitedCopy | None:
        """Request a copy of the attempt's fork server. Returns None if it starts cold."""
        try:
            self._copy = AwaitedCopy(self._servers.server_for(self._order), self._order)
        except (Cold, OSError) as error:
            self._note_cold(str(error), in_log=True)
        else:
            self._poll.register(self._copy.line, select.EPOLLIN)
        return self._copy

    def _note_cold(self, why: str, *, in_log: bool) -> None:
        """Record why the attempt starts cold. Only the log of a DAG has that too: other tasks often start cold."""
        assert self._output is not None
        assert self._order.warm is not None
        self._facts = {"start": "cold", "why_cold": mask_text(why, self._order.masked)}
        if in_log and self._order.warm.imports is None:
            self._output.say(f"cold start: {why}")

    def _take_report(self) -> None:
        copy, self._begun = self._begun, None
        if copy is not None:
            self._poll.unregister(copy.line)
            with contextlib.closing(copy):
                if why := copy.report():
                    self._note_cold(why, in_log=False)

    def _await_copy(self) -> float | None:
        """End a wait for a copy that takes too long. Returns the seconds until then; None = none is awaited."""
        if self._copy is not None and time.monotonic() >= self._copy.until_s:
            self._begin_work(self._copy)
        return None if self._copy is None else max(0.0, self._copy.until_s - time.monotonic())

    def _begin_work(self, copy: AwaitedCopy) -> None:
        """Replace the shell by the copy, or let it run the command. Once it is stopped, neither begins (P3)."""
        self._copy = None
        self._poll.unregister(copy.line)
        with contextlib.ExitStack() as unused:
            unused.callback(copy.close)
            if self._stop_at is not None or not self._task_runs():
                return
            try:
                self._replace_shell(copy)
            except Cold as error:
                self._note_cold(str(error), in_log=True)
                copy.start_cold()
            else:
                self._poll.register(copy.line, select.EPOLLIN)
                self._begun = copy
                self._facts = {"start": "warm"}
                unused.pop_all()

    def _replace_shell(self, copy: AwaitedCopy) -> None:
        """Make the copy the task, and let it begin. Raises Cold only while the shell is the task."""
        assert self._output is not None
        pid = copy.pid()
        if not self._reaper.is_orphan_of(self.name, pid):
            raise Cold("the copy of the fork server has ended, or lacks the mark of this attempt")
        try:
            if self._cgroup is not None:
                self._cgroup.add(pid)
        except OSError as error:
            raise Cold(f"the copy of the fork server cannot enter the attempt's cgroup: {error}") from error
        ticks = start_ticks(pid)
        if ticks is None or not self._reaper.adopt(pid):
            raise Cold("the copy of the fork server has ended before its start")
        shell, self._task = self._task, pid
        self._note_task(ticks)
        _kill(shell, signal.SIGKILL)
        if (code := os.waitstatus_to_exitcode(os.waitpid(shell, 0)[1])) != -signal.SIGKILL:
            _kill(pid, signal.SIGTERM if code == -signal.SIGTERM else signal.SIGKILL)  # it was meant for the task
            copy.line.shutdown(socket.SHUT_WR)  # its import may have caught the signal
            return
        if self._order.nice:
            self._lower_at_s = time.monotonic() + SESSION_WAIT_S
        try:
            copy.start_warm(self._output.task_fds)
        except OSError as error:
            self._output.say(f"the copy of the fork server has failed before its start: {error}")
            _kill(pid, signal.SIGKILL)

    def run(self) -> None:
        """Copy output and stop on request until the task has ended. Then end its descendants and record the end."""
        assert self._output is not None
        assert self._socket is not None
        while self._is_running():
            duties = (
                self._await_copy,
                self._meter.sample_if_due,
                self._check_memory,
                self._lower_session,
                self._await_reaction,
                self._enforce,
                self._output.settle,
            )
            waits_s = [wait_s for duty in duties if (wait_s := duty()) is not None]
            for fd, _ in self._poll.poll(min(waits_s, default=None)):
                if fd == self._wake_fd:
                    os.eventfd_read(fd)
                elif fd == self._termination.fd:
                    self._begin_stop(self._order.stop_grace_s)
                elif fd in self._socket:
                    grace_s = self._socket.read(fd)
                    if grace_s is not None:
                        self._begin_stop(grace_s)
                elif self._copy is not None and fd == self._copy.line.fileno():
                    self._begin_work(self._copy)
                elif self._begun is not None and fd == self._begun.line.fileno():
                    self._take_report()
                elif fd != self._task_fd:
                    self._output.read(fd)
        self._take_report()
        self._finish()
        self._write_end()

    def _finish(self) -> None:
        """Complete the log. All processes have ended."""
        if self._output is not None:
            self._output.finish()
        if self._limit is not None:
            if self._memory_used is None:
                self._memory_used = self._limit.exceeded()
            self._limit.close()

    def _check_memory(self) -> float | None:
        """Kill all processes if they use too much memory. Returns the seconds until the next check; None = never."""
        if self._limit is None or self._status is not None or self._memory_used is not None:
            return None
        now_s = time.monotonic()
        if now_s >= self._limit_check_s:
            self._memory_used = self._limit.exceeded()
            if self._memory_used is not None:
                self._stop_at = now_s
            self._limit_check_s = now_s + self._limit.check_s
        return self._limit_check_s - now_s

    def _lower_session(self) -> float | None:
        """Give the task's session its priority. Returns the seconds until the next try; None = never."""
        if self._lower_at_s is None or self._status is not None:
            return None
        now_s = time.monotonic()
        if now_s >= self._lower_at_s:
            self._lower_at_s = None if lower_session(self._task, self._order.nice) else now_s + SESSION_WAIT_S
        return None if self._lower_at_s is None else self._lower_at_s - now_s

    def _is_running(self) -> bool:
        """Return whether any process of the attempt is running."""
        if self._task_runs():
            return True
        has_orphans = bool(self._reaper.orphans_of(self.name))
        for pid in [*self._left]:
            if (status := self._reaper.watched_status(pid)) is not None:
                self._leftovers.ended(self._left.pop(pid), os.waitstatus_to_exitcode(status))
        return has_orphans or bool(self._left)

    def _task_runs(self) -> bool:
        if self._task and self._status is None:
            self._status = self._reaper.status_of(self._task, self._meter.task_ended)
            if self._status is not None:
                self._finished_at_ms = time.time_ns() // 10**6
                self._interrupted = self._termination.has_arrived and not self._stopped
        return self._task > 0 and self._status is None

    def _roots(self) -> list[int]:
        """Return processes that all others of the attempt descend from."""
        return [*([self._task] if self._task and self._status is None else []), *self._reaper.orphans_of(self.name)]

    def _await_reaction(self) -> float | None:
        """End the grace of a stopped Python function that is stuck in C. Returns the seconds until that is checked."""
        assert self._output is not None
        if self._react_by is None:
            return None
        left_s = self._react_by - time.monotonic()
        if left_s > 0:
            return left_s
        self._react_by = None
        if self._task_runs() and _is_stop_unhandled(self._order.directory):
            self._output.say("the function did not stop, so it is killed without running its `finally` blocks")
            self._begin_stop(grace_s=0)
        return None

    def _enforce(self) -> float | None:
        """Kill processes that must not live any longer. Returns the seconds until the next check; None = never."""
        if self._stop_at is None:
            return None if self._status is None else self._await_leftovers()
        left_s = self._stop_at - time.monotonic()
        if left_s > 0:
            return left_s  # also for processes that outlive the task: the grace of a stop is for all
        for pid in trees(self._roots()):
            _kill(pid, signal.SIGKILL)
        return _RESCAN_S

    def _await_leftovers(self) -> float:
        """Kill the processes that have outlived the task for too long. Returns the seconds until the next check."""
        own = self._look_at_leftovers()
        due = self._leftovers.due(own, time.monotonic())
        if not self._leftovers.has_work:  # those without a mark may be another attempt's, so they never fail this one
            due += [pid for pid in self._roots() if self._reaper.is_unmarked(pid)]
        for pid in trees(due) if due else ():
            _kill(pid, signal.SIGKILL)
        return _RESCAN_S

    def _look_at_leftovers(self) -> dict[int, Leftover]:
        """Return the orphans of a task that has ended, and have their statuses kept. An `exec` can change a role."""
        found = {}
        for pid in self._reaper.orphans_of(self.name):
            command = read_file(pid, "cmdline").decode(errors="replace").split("\0")
            leftover = Leftover.of(program_of(pid), command)
            if self._reaper.watch(self.name, pid):
                is_exiting = not any(command)
                found[pid] = self._left[pid] = self._left.get(pid, leftover) if is_exiting else leftover
        return found

    def _begin_stop(self, grace_s: float) -> None:
        """Send SIGTERM to all processes, and SIGKILL after the grace. Of several stops the earliest deadline counts."""
        runs = self._task_runs()  # a task that has ended by now was not stopped, unless its work goes on
        stop_at = time.monotonic() + grace_s
        if self._stop_at is not None:
            self._stop_at = min(self._stop_at, stop_at)
            return
        self._stop_at = stop_at
        self._react_by = time.monotonic() + _REACTION_CHECK_S
        cuts_off_work = not runs and any(one.role is Role.WORK for one in self._look_at_leftovers().values())
        self._interrupted = self._interrupted or (cuts_off_work and self._termination.has_arrived)
        self._stopped = (runs or cuts_off_work) and not self._termination.has_arrived
        group = 0
        if runs:  # after the task is reaped, its pid may belong to another process
            group = self._task
            with contextlib.suppress(ProcessLookupError, PermissionError):  # as in _kill
                os.killpg(group, signal.SIGTERM)
        for pid, process_group in trees(self._roots()).items():
            if process_group != group:
                _kill(pid, signal.SIGTERM)

    def _write_end(self) -> None:
        assert self._status is not None
        assert self._output is not None
        code = os.waitstatus_to_exitcode(self._status)
        # Without a valid record, the agent cannot ask for a stop: it kills the processes, after writing the stop file.
        stopped = self._stopped or (code == -signal.SIGKILL and (self._state / STOP).exists())
        code, ended_by = exit_of(code)
        notes = [ended_by]
        out_of_memory = code != 0 and self._memory_used is not None
        if out_of_memory:
            notes.append(f"out of memory: {self._memory_used} bytes used, limit {self._order.memory_bytes} bytes")
        notes.append(self._output.loss)
        facts = self._facts | self._output.facts
        facts |= {fact: mask_text(names, self._order.masked) for fact, names in self._leftovers.facts.items()}
        reason = "oom" if out_of_memory else "exit_code" if code else None
        self._write_exit(
            code, reason, "; ".join(filter(None, notes)), facts=facts, stopped=stopped or self._interrupted
        )
        if self._finished_at_ms - self._started_at_ms >= _LONG_MS:
            with contextlib.suppress(OSError):  # the end is readable, and the agent's journal makes it durable too
                sync_files(self._state)

    def _write_exit(
        self,
        code: int | None,
        reason: str | None,
        message: str,
        *,
        refused: bool = False,
        facts: dict[str, str] | None = None,
        stopped: bool | None = None,
    ) -> None:
        end = {
            "name": self._order.name,
            "exit_code": code,
            "reason": reason,
            "message": message,
            "refused": refused,
            "usage": None if code is None else asdict(self._meter.usage(self._memory_used)),
            "started_at_ms": self._started_at_ms,
            # Not before the start, though the clock may be set back.
            "finished_at_ms": max(self._started_at_ms, self._finished_at_ms or time.time_ns() // 10**6),
            "facts": facts or {},
            "stopped": stopped,
            "interrupted": self._interrupted,
        }
        while True:
            try:
                self._state.mkdir(mode=0o700, exist_ok=True)  # it may have been removed
                if (self._state / EXIT).exists():  # by an agent that has given up this process
                    return
                write_json(self._state / EXIT, end)
            except FileNotFoundError, FileExistsError, NotADirectoryError:
                return  # the directory above is gone, and with it the agent's data: the result has no reader
            except OSError as error:  # the end counts only once it is recorded, so wait for space
                if error.errno in NO_SPACE:
                    self._make_room()
                time.sleep(_RECORD_RETRY_S)
            else:
                return

    def _make_room(self) -> None:
        """Remove large files from the attempt's own directory. They could otherwise keep the disk full for ever.

        Uses open folders and follows no links, because other work of the same user may be changing them.
        """
        with contextlib.suppress(OSError, RecursionError):
            for _path, _folders, files, folder in os.fwalk(self._order.directory):
                for name in files:
                    if os.stat(name, dir_fd=folder, follow_symlinks=False).st_size > _LEFT_BYTES_MAX:
                        os.unlink(name, dir_fd=folder)

    def undo_start(self) -> None:
        """Undo a start that failed before the task had begun, so that it can be repeated."""
        self._kill_all()
        (self._state / RECORD).unlink(missing_ok=True)
        self._finish()

    def abort(self, message: str) -> None:
        """End all processes after the start or this program has failed. If there is a record, record the end too."""
        self._kill_all()
        if (self._state / RECORD).exists():
            self._write_exit(None, "executor_error", message)
        self._finish()

    def _kill_all(self) -> None:
        while self._is_running():
            for pid in trees(self._roots()):
                _kill(pid, signal.SIGKILL)
            time.sleep(_KILLED_S)


def _is_stop_unhandled(directory: str) -> bool:
    """Return whether an attempt is a Python function that has got SIGTERM, and has not begun to handle it."""
    for name in _UNHANDLED_STOP_FILES:
        with contextlib.suppress(OSError):  # it is another task, or has reacted
            return Path(directory, name).lstat().st_size > 0
    return False
