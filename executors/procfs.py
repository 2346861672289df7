"""Reading /proc, and the marks that identify the processes of one attempt.

While its supervisor lives, an attempt's processes are all descendants of the supervisor, which is their subreaper
(`reaper.py`). Without it, any one of these marks identifies them:

- A resource limit, which every child inherits and no program needs: `RLIMIT_RTTIME`, the time that real-time scheduling
  may take without a pause. It is set to a number unique to the attempt, tens of thousands of years. A change of
  session, user or environment does not affect it.
- The session that the task leads.
- JOB_DIR in the environment, whose value is the attempt's directory.

A process escapes all three only if it changes its limits on purpose, or if the agent's own limit leaves no room for it.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import os
import resource
import select
import signal
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from executors.errors import StillRunning
from executors.pidfd import open_pidfd, send_signal

DIRECTORY_VARIABLE: Final = "JOB_DIR"
_LIMIT: Final = getattr(resource, "RLIMIT_RTTIME", -1)  # macOS imports this file, but sets no marks
_LIMIT_LINE: Final = b"Max realtime timeout"
_LIMIT_US_MIN: Final = 2**40  # twelve days: a smaller limit could have an effect
_LIMIT_US_MAX: Final = 2**62
NO_LIMIT_MARK: Final = _LIMIT_US_MAX  # above all marks, and never set: no process has it
_KILL_ROUNDS_MAX: Final = 100
_KILL_WAIT_MS: Final = 100
_READ_BYTES: Final = 64 * 1024
_DEAD: Final = (b"Z", b"X")


@dataclass(frozen=True, slots=True)
class Marks:
    """The marks that identify the processes of one attempt.

    Attributes:
        directory: the attempt's.
        limit_us: see `limit_mark`.
        task: (pid, start ticks) of the process that leads their session; None = unknown.
        supervisor: pid of their supervisor, which also runs other attempts. It has the mark while it starts the task.
    """

    directory: str
    limit_us: int
    task: tuple[int, int] | None = None
    supervisor: int | None = None


def limit_mark(digest: int) -> int:
    """Return the limit that marks the processes of an attempt, in microseconds. digest: a number unique to the attempt.

    The limit is below this process's own, so that setting it needs no privileges. This also holds if the agent itself
    is a task with such a mark. If the own limit is too small for that, as on some desktops, it is NO_LIMIT_MARK.
    """
    hard = resource.getrlimit(_LIMIT)[1]
    top = _LIMIT_US_MAX if hard == resource.RLIM_INFINITY else hard
    return top // 2 + digest % (top // 4) if top // 2 >= _LIMIT_US_MIN else NO_LIMIT_MARK


def set_limit_mark(limit_us: int) -> None:
    """Mark this process and all its future children. Raises OSError, ValueError."""
    if limit_us != NO_LIMIT_MARK:
        resource.setrlimit(_LIMIT, (limit_us, resource.getrlimit(_LIMIT)[1]))


@contextlib.contextmanager
def limit_marked(limit_us: int) -> Iterator[None]:
    """Mark processes that this one creates meanwhile, in any thread, by having the mark itself for that time."""
    own = resource.getrlimit(_LIMIT)
    set_limit_mark(limit_us)
    try:
        yield
    finally:
        resource.setrlimit(_LIMIT, own)


@dataclass(frozen=True, slots=True)
class _Process:
    """The needed fields of /proc/<pid>/stat (proc(5))."""

    parent: int
    group: int
    session: int
    start_ticks: int


def _look(pid: int) -> _Process | None:
    """Return the process; None if it does not exist or only waits to be reaped."""
    try:
        text = Path(f"/proc/{pid}/stat").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return None
    fields = text.rpartition(b")")[2].split()  # from the third on
    threads = int(fields[17])
    if fields[0] in _DEAD and threads <= 1:  # the first thread may end before the others
        return None
    return _Process(int(fields[1]), int(fields[2]), int(fields[3]), int(fields[19]))


def _all() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208  names, not paths, and often


def read_file(pid: int, file: str) -> bytes:
    """Return the content of /proc/PID/FILE; empty if the process has ended or belongs to another user."""
    try:
        fd = os.open(f"/proc/{pid}/{file}", os.O_RDONLY)  # a third of the cost of a Path, and this is called often
    except OSError:
        return b""
    data = b""
    try:
        while piece := os.read(fd, _READ_BYTES):
            data += piece
    except OSError:  # it has ended since
        return b""
    finally:
        os.close(fd)
    return data


def start_ticks(pid: int) -> int | None:
    """Return the clock ticks from boot to the start of `pid`; None = gone. Pid, ticks and boot id are unique."""
    found = _look(pid)
    return None if found is None else found.start_ticks


def start_ticks_of_child(pid: int) -> int:
    """Return the same for a child of this process that may have ended but is not collected yet."""
    return int(read_file(pid, "stat").rpartition(b")")[2].split()[19])


def trees(roots: Iterable[int]) -> dict[int, int]:
    """Return the running processes among `roots`, and all below them: {pid: process group}."""
    found = {pid: process for pid in _all() if (process := _look(pid)) is not None}
    children: dict[int, list[int]] = {}
    for pid, process in found.items():
        children.setdefault(process.parent, []).append(pid)
    groups: dict[int, int] = {}
    pids = list(roots)
    while pids:
        pid = pids.pop()
        if pid in found and pid not in groups:
            groups[pid] = found[pid].group
            pids += children.get(pid, ())
    return groups


def descendants(root: int) -> dict[int, int]:
    """Return the processes below `root`: {pid: process group}."""
    return {pid: group for pid, group in trees([root]).items() if pid != root}


def descendants_of(root: int) -> list[int]:
    """Return the processes below `root`. Unlike `descendants`, this reads nothing of other processes.

    It may miss processes that begin or end meanwhile (proc(5)), so it does not prove that there are none.
    """
    if not Path(f"/proc/{root}/task/{root}/children").exists():  # a kernel without CONFIG_PROC_CHILDREN
        return list(descendants(root))
    found: list[int] = []
    parents = [root]
    while parents:
        parent = parents.pop()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            for thread in os.listdir(f"/proc/{parent}/task"):  # noqa: PTH208  as in `_all`
                children = [*map(int, read_file(parent, f"task/{thread}/children").split())]
                found += children
                parents += children
    return found


def program_of(pid: int) -> str:
    """Return the name of the program that a process runs, at most 15 characters; "" = it has ended."""
    return read_file(pid, "comm").decode(errors="replace").strip()


# -- processes of one attempt ------------------------------------------------------------------------------------------


def marked(marks: Marks) -> list[int]:
    """Return the processes with one of the attempt's marks, including its supervisor."""
    return [pid for pid in _all() if _belongs(pid, marks)]


def _belongs(pid: int, marks: Marks) -> bool:
    found = _look(pid)
    if found is None or pid == marks.supervisor:
        return False
    return (
        _in_session(found, marks.task)
        or read_file(pid, "limits").find(_limit_line(marks.limit_us)) >= 0
        or f"\0{DIRECTORY_VARIABLE}={marks.directory}\0".encode(errors="surrogateescape")
        in b"\0" + read_file(pid, "environ")
    )


def _in_session(found: _Process, task: tuple[int, int] | None) -> bool:
    """Return whether the process is in the session that the task leads, not in a later one with the same number."""
    if task is None or found.session != task[0] or found.start_ticks < task[1]:
        return False
    leader = _look(task[0])
    return leader is None or leader.start_ticks == task[1]


def _limit_line(limit_us: int) -> bytes:
    """Return the beginning of the limit's line in /proc/<pid>/limits, up to the soft limit (fs/proc/base.c)."""
    return b"%-25s %-20d " % (_LIMIT_LINE, limit_us)


def end_marked(marks: Marks) -> None:
    """Send SIGKILL to all processes with one of the attempt's marks, until there are none. Blocks.

    Raises StillRunning if some are left after about ten seconds.
    """
    empty_rounds = 0
    for _ in range(_KILL_ROUNDS_MAX):
        pids = marked(marks)
        empty_rounds = 0 if pids else empty_rounds + 1
        if empty_rounds == 2:  # one check may miss a process that forks and ends during the check
            return
        for pid in pids:
            _kill_and_wait(pid, marks)
    raise StillRunning(f"{marks.directory}: processes {marked(marks)} of this attempt did not end after SIGKILL")


def _kill_and_wait(pid: int, marks: Marks) -> None:
    try:
        fd = open_pidfd(pid)
    except ProcessLookupError:
        return
    try:
        if not _belongs(pid, marks):  # checked again with the handle open, which keeps referring to the same process
            return
        with contextlib.suppress(PermissionError, ProcessLookupError):  # a set-uid process; or it has ended
            send_signal(fd, signal.SIGKILL)
        poll = select.poll()
        poll.register(fd, select.POLLIN)
        poll.poll(_KILL_WAIT_MS)
    finally:
        os.close(fd)
