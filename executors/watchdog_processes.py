"""Functions that find and end local attempts and whole processes by /proc. `procfs.py` explains their marks.

One scan of /proc serves all attempts that are to end. With many of them, a scan for each would take longer than a lease
allows.

The watchdog uses this file, so it needs the standard library only.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from executors.pidfd import open_pidfd, send_signal
from executors.process_state import FORMAT, RECORD, noted_task
from executors.procfs import DIRECTORY_VARIABLE, read_file, start_ticks

_LIMIT_LINE: Final = b"Max realtime timeout"
_VARIABLE: Final = f"{DIRECTORY_VARIABLE}=".encode()
_DATA: Final = b"/data"  # where a container has its attempt's directory


@dataclass(frozen=True, slots=True)
class ProcessInfo:
    """One process with the marks that show which attempt it belongs to."""

    pid: int
    start_ticks: int
    parent: int
    session: int
    limit_us: int
    directory: str


def list_processes() -> dict[int, ProcessInfo]:
    """Return all running processes by pid."""
    found = {}
    for name in os.listdir("/proc"):  # noqa: PTH208  names, not paths, and often
        if name.isdigit() and (process := read_process(int(name))) is not None:
            found[process.pid] = process
    return found


def read_process(pid: int) -> ProcessInfo | None:
    """Return the process; None if it has ended."""
    fields = read_file(pid, "stat").rpartition(b")")[2].split()  # from the third on, proc(5)
    if not fields or (fields[0] in (b"Z", b"X") and int(fields[17]) <= 1):
        return None
    limit = next((line for line in read_file(pid, "limits").splitlines() if line.startswith(_LIMIT_LINE)), b"")
    soft = limit[len(_LIMIT_LINE) :].split()[:1]
    variables = read_file(pid, "environ").split(b"\0")
    directory = next((variable[len(_VARIABLE) :] for variable in variables if variable.startswith(_VARIABLE)), b"")
    return ProcessInfo(
        pid,
        int(fields[19]),
        int(fields[1]),
        int(fields[3]),
        int(soft[0]) if soft and soft[0].isdigit() else 0,
        os.fsdecode(directory),
    )


def work_of(end: Mapping[str, Any], processes: Mapping[int, ProcessInfo], boot_id: str) -> list[ProcessInfo]:
    """Return the running processes of a local attempt, except its supervisor, which has to record how it ended.

    end: the attempt's `state` and `directory`, and its mark `limit_us`.
    """
    record = _record(Path(end["state"]), boot_id)
    supervisor = _same(processes.get(record.get("pid", 0)), record.get("start_ticks"))
    task = record.get("task_pid", 0)
    return [
        process
        for process in processes.values()
        if process is not supervisor
        and (
            process.limit_us == end["limit_us"]
            or process.directory == end["directory"]
            or (
                task
                and process.session == task
                and _of_that_session(process, processes.get(task), record["task_start_ticks"])
            )
        )
    ]


def _record(state: Path, boot_id: str) -> dict[str, Any]:
    """Return the supervisor's record of the start; empty if it is missing, invalid or of a later format."""
    try:
        record = json.loads((state / RECORD).read_bytes())
        if "task_pid" not in record:
            record["task_pid"], record["task_start_ticks"] = noted_task(state) or (0, 0)
        numbers = [record[name] for name in ("pid", "start_ticks", "task_pid", "task_start_ticks")]
        known = record["boot_id"] == boot_id and all(type(number) is int for number in numbers)
        known = known and record.get("format", 1) <= FORMAT
    except OSError, ValueError, TypeError, KeyError, AttributeError:
        return {}
    return dict(record) if known else {}


def _same(process: ProcessInfo | None, ticks: int | None) -> ProcessInfo | None:
    return process if process is not None and process.start_ticks == ticks else None


def _of_that_session(process: ProcessInfo, leader: ProcessInfo | None, ticks: int) -> bool:
    """Return whether it belongs to this session, not to a later one with the same number."""
    return process.start_ticks >= ticks and (leader is None or leader.start_ticks == ticks)


def send(pid: int, ticks: int, number: signal.Signals, wait_s: float = 0.0) -> bool:
    """Signal a process, unless its pid was reused. Returns whether it is gone, after at most `wait_s` seconds."""
    try:
        fd = open_pidfd(pid)
    except ProcessLookupError:
        return True
    try:
        if start_ticks(pid) != ticks:  # checked after opening the handle, which keeps referring to the same process
            return True
        with contextlib.suppress(ProcessLookupError, PermissionError):  # it has ended; or a set-uid process
            send_signal(fd, number)
        poll = select.poll()
        poll.register(fd, select.POLLIN)
        return bool(poll.poll(wait_s * 1000)) if wait_s else False
    finally:
        os.close(fd)


def kill_mounted(directory: str) -> int:
    """Send SIGKILL to the processes of the container that has `directory` at /data. Returns how many there were.

    For use when the container's engine does not answer. The mount exists before the container's first program runs, and
    no program can take it from its parents.
    """
    end = b"/" + b"/".join(os.fsencode(directory).split(b"/")[-4:])  # mountinfo: relative to its file system
    killed = 0
    for name in os.listdir("/proc"):  # noqa: PTH208  as above
        if not name.isdigit():
            continue
        pid = int(name)
        ticks = start_ticks(pid)
        mounts = (line.split(b" ")[3:5] for line in read_file(pid, "mountinfo").splitlines())
        if ticks is not None and any(point == _DATA and root.endswith(end) for root, point in mounts):
            send(pid, ticks, signal.SIGKILL)
            killed += 1
    return killed
