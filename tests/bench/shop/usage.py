"""CPU time, memory and disk space, as Linux counts them."""

from __future__ import annotations

import contextlib
import os
import time
from dataclasses import dataclass
from pathlib import Path


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process with all its threads."""
    return time.clock_gettime((~pid << 3) | 2)  # what clock_getcpuclockid(3) returns


def tree_cpu_s(pid: int) -> float:
    """Return the CPU time of a process and all processes below it, ended ones included."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ended_s = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
        return cpu_s(pid) + ended_s + sum(map(tree_cpu_s, _children(pid)))
    except OSError:  # it has just ended, and its parent counts it
        return 0.0


def _children(pid: int) -> list[int]:
    found: list[int] = []
    for file in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):  # the thread has ended
            found += map(int, file.read_text().split())
    return found


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def memory_mib(pid: int) -> int:
    """Return the resident memory of a process, in whole MiB."""
    return resident_bytes(pid) >> 20


def peak_memory_mib(pid: int) -> int:
    """Return the most resident memory that a process has ever used."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


@dataclass(frozen=True, slots=True)
class Space:
    """What files and folders occupy."""

    disk_bytes: int = 0
    inodes: int = 0


def space(path: Path) -> Space:
    """Return what a file occupies, or a folder with its content. No process may change it meanwhile."""
    found = [each.lstat() for each in (path, *path.rglob("*"))]
    return Space(sum(512 * each.st_blocks for each in found), len(found))
