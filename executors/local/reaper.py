"""The processes whose parents have ended, of all attempts of one supervisor.

The supervisor is the subreaper of all tasks, so the kernel makes it the parent of these orphans. Their marks
(`procfs.py`) tell which attempt they belong to. An orphan that has dropped all its marks counts as part of every
attempt. It therefore ends with the first of them.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable
from pathlib import Path
from resource import struct_rusage
from typing import Final, Protocol

from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl
from executors.procfs import Marks, marked, read_file, start_ticks
from executors.watchdog_processes import ProcessInfo, read_process

_WNOTHREAD: Final = 0x20000000  # linux/wait.h: only children of the calling thread


class Attempt(Protocol):
    """What the reaper needs of an attempt."""

    name: str
    marks: Marks

    def wake(self) -> None:
        """Let it look at its processes again."""


class Reaper:
    """Collects orphans and assigns them to attempts. Create it in the main thread, and call `reap` only there.

    Orphans are children of the main thread. Each task is a child of the thread that has forked it, except the copy of
    a fork server, which is an adopted orphan.
    """

    def __init__(self) -> None:
        prctl(PR_SET_CHILD_SUBREAPER, 1)
        self._children = f"task/{os.getpid()}/children"
        self._can_list = Path("/proc/self", self._children).exists()  # else a kernel without CONFIG_PROC_CHILDREN
        self._lock = threading.Lock()  # while it is held, no orphan disappears from the list and no pid is used again
        self._attempts: dict[str, Attempt] = {}
        self._owners: dict[int, str] = {}  # the names of orphans' attempts, by pid; "" = no mark
        self._adopted: dict[int, tuple[int, struct_rusage] | None] = {}  # orphans that became tasks, and their ends
        self._watched: dict[int, int | None] = {}  # orphans that outlive their task, and their wait statuses

    def add(self, attempt: Attempt) -> None:
        """Add an attempt before its task begins."""
        with self._lock:
            self._attempts[attempt.name] = attempt

    def remove(self, attempt: Attempt) -> None:
        """Forget an attempt, whose processes have all ended. It is not woken any more. Idempotent."""
        with self._lock:
            self._attempts.pop(attempt.name, None)

    def is_orphan_of(self, name: str, pid: int) -> bool:
        """Return whether a process is a running child of the supervisor, with a mark of the attempt."""
        with self._lock:
            return self._is_child(name, pid)

    def adopt(self, pid: int) -> bool:
        """Keep the status of an orphan that becomes a task, for `status_of`. Returns False if it has ended."""
        with self._lock:
            if pid in self._owners:
                self._adopted[pid] = None
            return pid in self._adopted

    def watch(self, name: str, pid: int) -> bool:
        """Keep the status of an attempt's orphan, for `watched_status`. Returns False if it is no such orphan."""
        with self._lock:
            if pid not in self._watched and self._is_child(name, pid):
                self._watched[pid] = None
            return pid in self._watched and self._owners.get(pid) == name

    def watched_status(self, pid: int) -> int | None:
        """Return the wait status of a watched orphan, once; None while it runs."""
        with self._lock:
            return None if self._watched[pid] is None else self._watched.pop(pid)

    def is_unmarked(self, pid: int) -> bool:
        """Return whether an orphan has no mark of any attempt."""
        with self._lock:
            return self._owners.get(pid) == ""

    def status_of(self, task: int, on_end: Callable[[struct_rusage], None]) -> int | None:
        """Return the wait status of a task, once; None while it runs. Call this in the thread of its attempt."""
        with self._lock:
            if task in self._adopted and self._adopted[task] is None:
                return None
            end = self._adopted.pop(task, None)
        pid, status, used = os.wait4(task, os.WNOHANG) if end is None else (task, *end)
        if not pid:
            return None
        on_end(used)
        return status

    def reap(self) -> None:
        """Collect the orphans that have ended, and wake the attempts. Call this after each SIGCHLD."""
        ended = []
        with self._lock:
            with contextlib.suppress(ChildProcessError):
                while (found := os.wait4(-1, os.WNOHANG | _WNOTHREAD))[0]:
                    pid, status, used = found
                    if pid in self._adopted:
                        self._adopted[pid] = (status, used)
                    if pid in self._watched:
                        self._watched[pid] = status
                    ended.append(self._owners.pop(pid, None))
            if ended:
                for attempt in self._attempts.values():
                    attempt.wake()

    def orphans_of(self, name: str) -> list[int]:
        """Return the running orphans of an attempt. If its task has ended and there are none, it has no process."""
        with self._lock:
            if not self._can_list:
                return marked(self._attempts[name].marks) if name in self._attempts else []
            pids = map(int, read_file(os.getpid(), self._children).split())
            return [pid for pid in pids if pid not in self._adopted and self._owner(pid) in (name, "")]

    def _is_child(self, name: str, pid: int) -> bool:
        process = read_process(pid)
        return process is not None and process.parent == os.getpid() and self._owner(pid) == name

    def _owner(self, pid: int) -> str | None:
        """Return the name of an orphan's attempt; "" = it has no mark, None = it has ended."""
        if start_ticks(pid) is None:
            return None
        if pid not in self._owners and (process := read_process(pid)) is not None:
            self._owners[pid] = next(
                (name for name, attempt in self._attempts.items() if _belongs(process, attempt.marks)),
                "",
            )
        return self._owners.get(pid)


def _belongs(process: ProcessInfo, marks: Marks) -> bool:
    """Return whether a process has a mark. While it is in the task's session, no other process gets that number."""
    return (
        process.limit_us == marks.limit_us
        or process.directory == marks.directory
        or (marks.task is not None and process.session == marks.task[0])
    )
