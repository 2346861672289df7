"""Files on disk for one local attempt, in a directory of its own.

This directory is not inside the attempt's own directory, and the task does not get its path. Even a task that deletes
or rewrites all its files therefore cannot destroy the proof that it is running or has ended (P3). The files:

    lock             held while a start is decided, so that two concurrent starts become one. Then "PID TICKS": the
                     task and its start, for this boot only
    supervisor.json  `Record`: there was a start. The supervisor writes it before its task may begin
    stop.json        {"name", "grace_s": seconds}, written by the agent. If it exists before the start, there is no
    start
    exit.json        `End`: how it ended. Its processes are gone and its output is in the log
    guarded.json     why `memory_guard.py` killed it, written before the kill
    unwatched        empty: the agent stopped in an orderly way, and no agent has found the attempt running since
    socket           only while it runs, see `attempt_socket.py`

Within one boot all readers see these files, synced or not. Across a loss of power the agent's journal is the proof: it
has the intent before the start, and the end before that is reported. So the record is not synced, and the end only
after long work (`sync_files`). After a restart of the machine, files that are missing or torn prove nothing.

Each JSON file has the key "format"; without it the format is 1. The number of the record also holds for the lock, the
socket and the log. docs/design/data.md says when it changes, and what a reader does with a later one.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

FORMAT: Final = 1
LOCK: Final = "lock"
RECORD: Final = "supervisor.json"
STOP: Final = "stop.json"
EXIT: Final = "exit.json"
GUARDED: Final = "guarded.json"
UNWATCHED: Final = "unwatched"
SOCKET: Final = "socket"

NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


def write_json(path: Path, value: dict[str, Any]) -> None:
    """Replace `path` in one step, and add the format. Raises OSError."""
    folder, name = os.path.split(path)  # strings, as this is called twice for each attempt
    temporary = f"{folder}/.{name}.{os.getpid()}.{threading.get_ident()}"
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        try:
            _write_whole(fd, json.dumps({"format": FORMAT, **value}).encode())
        finally:
            os.close(fd)
        os.rename(temporary, path)  # noqa: PTH104
    except OSError:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(temporary)  # noqa: PTH108
        raise


def _write_whole(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


@contextlib.contextmanager
def locked(file: Path) -> Iterator[None]:
    """Hold the lock of a file, which is created if needed. Raises OSError."""
    fd = os.open(file, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
    finally:
        fcntl.flock(fd, fcntl.LOCK_UN)  # a task that is being forked may have a copy of the descriptor
        os.close(fd)


def sync_files(state: Path) -> None:
    """Make the record and the end of an attempt durable, for an agent that may be away. Raises OSError."""
    for path in (state / RECORD, state / EXIT, state, state.parent):
        fd = os.open(path, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)


def sync_directory(path: Path | str) -> None:
    """Make changes of the directory's entries durable. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def note_task(state: Path, pid: int, ticks: int) -> None:
    """Record which process the task is. Without that, its processes are still found by their other marks."""
    with contextlib.suppress(OSError):  # a full disk
        fd = os.open(state / LOCK, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.write(fd, f"{pid} {ticks}\n".ljust(32).encode())  # a warm start writes over the numbers of its shell
        finally:
            os.close(fd)


def noted_task(state: Path) -> tuple[int, int] | None:
    """Return (pid, start ticks) of the task; None = unknown."""
    try:
        pid, ticks = map(int, (state / LOCK).read_bytes().split())
    except OSError, ValueError:
        return None
    return pid, ticks
