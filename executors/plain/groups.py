"""The process groups of a task. The keeper imports this file, so it uses the standard library only."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections import defaultdict
from typing import Final, NamedTuple

from executors.local.leftovers import Leftover, Role

LOOK_S: Final = 0.01
_KILLED_S: Final = 1.0  # what a group still has this long after SIGKILL are zombies that no process reaps
_PS: Final = ("/bin/ps", "-A", "-ww", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat=", "-o", "args=")
_PS_S: Final = 1.0


class _Process(NamedTuple):
    pid: int
    parent: int
    group: int
    command: list[str]


def _processes() -> list[_Process] | None:
    """Return the running processes, or None if they cannot be listed."""
    try:
        table = subprocess.run(_PS, stdin=subprocess.DEVNULL, capture_output=True, timeout=_PS_S, check=True).stdout
    except OSError, subprocess.SubprocessError:  # small images have no ps
        return None
    rows = (line.decode(errors="replace").split() for line in table.splitlines())
    return [_Process(int(row[0]), int(row[1]), int(row[2]), row[4:]) for row in rows if not row[3].startswith("Z")]


def leftovers_in(group: int) -> dict[int, Leftover]:
    """Return the members of a group whose parents have ended. Without `ps`, the group counts as one process."""
    if not signal_groups({group}, 0):
        return {}
    if (processes := _processes()) is None:
        return {-group: Leftover("unknown", Role.WORK)}
    members = {one.pid: one for one in processes if one.group == group}
    orphans = (one for one in members.values() if one.parent not in members)
    return {one.pid: Leftover.of("".join(one.command[:1]), one.command) for one in orphans}


def groups_below(group: int) -> set[int]:
    """Return a group, and the groups of all descendants of its members. `timeout` and Airflow's Bash make such."""
    children = defaultdict[int, list[int]](list)
    group_of = {}
    for process in _processes() or ():
        children[process.parent].append(process.pid)
        group_of[process.pid] = process.group
    found = {group}
    pids = [pid for pid in group_of if group_of[pid] == group]
    while pids:
        found.add(group_of[pid := pids.pop()])
        pids += children.pop(pid, ())
    return found - {0, 1}  # as the target of a signal, these mean other processes


def signal_groups(groups: set[int], number: int) -> set[int]:
    """Send a signal to groups, and return those that still have processes. The number 0 only looks."""
    reached = set()
    for group in groups:
        try:
            os.killpg(group, number)
        except ProcessLookupError, PermissionError:  # the second is from macOS, for a group of zombies
            continue
        reached.add(group)
    return reached


def kill_groups(groups: set[int], task: subprocess.Popen[bytes]) -> None:
    """Kill the groups of a task, and return when their processes have ended."""
    groups = signal_groups(groups, signal.SIGKILL)
    task.wait()
    until_s = time.monotonic() + _KILLED_S
    while (groups := signal_groups(groups, signal.SIGKILL)) and time.monotonic() < until_s:
        time.sleep(LOOK_S)
