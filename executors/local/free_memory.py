"""How much memory is left on the host, and in each cgroup that limits this process.

Cached files count as available, because the kernel reclaims them before it kills anything.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from executors.local.cgroups import own_and_above

_COUNTER: Final = re.compile(r"^(\w+):? +(\d+)", re.MULTILINE)  # a line of /proc/meminfo or memory.stat


class MemorySupply(NamedTuple):
    """The memory of the host or of one cgroup. owner: which of them, for messages."""

    owner: str
    total_bytes: int
    available_bytes: int


class FreeMemory:
    """The reader of the kernel's counters. proc: where procfs is mounted."""

    def __init__(self, proc: Path = Path("/proc")) -> None:
        self._meminfo = proc / "meminfo"
        self._cgroups = own_and_above("memory", proc / "self")

    def supplies(self) -> list[MemorySupply]:
        """Return the current supplies. Limits are read each time, because a running pod can be resized."""
        found = []
        with contextlib.suppress(OSError, KeyError):  # not Linux, or a sandbox that hides the counters
            kib = _counters(self._meminfo)
            available_kib = kib["MemAvailable"] + kib["SwapFree"]
            found.append(MemorySupply("the host", 1024 * kib["MemTotal"], 1024 * available_kib))
        for directory in self._cgroups:
            with contextlib.suppress(OSError, KeyError):  # the controller is not enabled there
                if supply := _of_cgroup(directory):
                    found.append(supply)
        return found

    def total_bytes(self) -> int:
        """Return the memory of the host, or the lowest limit of a cgroup if that is less."""
        physical_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        return min([physical_bytes, *(supply.total_bytes for supply in self.supplies())])


def held_bytes(stat: Mapping[str, int]) -> int:
    """Return the private, shared and locked memory in a cgroup's `memory.stat`, of either version. Raises KeyError."""
    prefix = "total_" if "total_active_anon" in stat else ""
    return sum(stat[prefix + name] for name in ("active_anon", "inactive_anon", "unevictable"))


def _of_cgroup(directory: Path) -> MemorySupply | None:
    """Return the supply of a cgroup; None if it has no limit. Version 1 has a huge limit instead."""
    if (directory / "memory.limit_in_bytes").exists():
        stat = _counters(directory / "memory.stat")
        limit_bytes = stat["hierarchical_memory_limit"]
        used_bytes = held_bytes(stat)  # in version 1, the total includes an unknown amount of kernel caches
    elif (limit := (directory / "memory.max").read_bytes().strip()) != b"max":
        stat = _counters(directory / "memory.stat")
        limit_bytes = int(limit)
        cached_bytes = stat["active_file"] + stat["inactive_file"] + stat.get("slab_reclaimable", 0)
        used_bytes = int((directory / "memory.current").read_bytes()) - cached_bytes
    else:
        return None
    return MemorySupply(f"the agent's container or service ({directory})", limit_bytes, limit_bytes - used_bytes)


def _counters(file: Path) -> dict[str, int]:
    return {name: int(value) for name, value in _COUNTER.findall(file.read_text(encoding="ascii"))}
