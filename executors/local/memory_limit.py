"""The memory limit of a local attempt. It holds for all processes of the attempt together.

If the agent may create cgroups (`cgroups.py`), the kernel enforces the limit. Otherwise the supervisor measures at
intervals how much memory the processes use, and kills them all once that is more than the limit.

Measured is the memory that cannot be given back without the processes: private memory, shared memory and swap. Files
that are mapped or cached do not count, and neither does reserved address space. The resident set size (RSS) of each
process is quick to read, but counts what processes share for each of them. If the sum of these exceeds the limit, the
proportional set size (PSS) decides, in which every shared page counts once.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from executors.local.cgroups import Cgroup
from executors.procfs import descendants_of, read_file

# between checks: short while the use grows, longer while it does not
_CHECK_MIN_S = 0.1
_CHECK_MAX_S = 1.0
_SLOWER: Final = 1.5
_GROWTH: Final = 0.01  # of the limit: less growth between two checks does not count
_LOAD_MAX: Final = 0.05  # part of a processor that the checks of one attempt may use
_DOMINANT: Final = 1.1  # while all processes use at most this multiple of the largest, they cannot share much
_RSS: Final = re.compile(rb"^(?:RssAnon|RssShmem|VmSwap):\s+(\d+) kB", re.MULTILINE)
_PSS: Final = re.compile(rb"^(?:Pss_Anon|Pss_Shmem|SwapPss):\s+(\d+) kB", re.MULTILINE)


class MemoryLimit(Protocol):
    """The limit of one attempt.

    Attributes:
        enforced_by: how, for the attempt's record.
        cgroup: the directory of its cgroup, "" = none.
        check_s: seconds until the next call of `exceeded`.
    """

    enforced_by: str
    cgroup: str
    check_s: float

    def exceeded(self) -> int | None:
        """Return the memory used, in bytes, if the attempt has to end because of it; else None."""

    def close(self) -> None:
        """Remove what belongs to the limit. The attempt has ended."""


class CgroupLimit:
    """A limit that the kernel enforces. After it has killed one process, all others have to end too.

    With cgroups of version 1 they may end by themselves first. The exit code then says whether the task coped.

    A limit that systemd has removed is written again as soon as that is possible. The kernel then counts only the
    memory that is allocated later, so the supervisor also measures from the removal to the attempt's end.
    """

    enforced_by = "enforced by a cgroup"

    def __init__(self, cgroup: Cgroup, watched: WatchedLimit) -> None:
        """cgroup: the task has to enter it before it runs its program. watched: the same limit, for after a removal."""
        self._cgroup = cgroup
        self.cgroup = str(cgroup.directory)
        self._watched = watched
        self._was_removed = False
        self.check_s = _CHECK_MAX_S

    def exceeded(self) -> int | None:
        """See `MemoryLimit.exceeded`."""
        if self._cgroup.out_of_memory():
            return self._cgroup.peak_bytes()
        if not self._cgroup.has_limit():
            self._was_removed = True
            with contextlib.suppress(OSError):  # no agent has enabled the controller yet
                self._cgroup.set_limit()
        if not self._was_removed:
            return None
        used_bytes = self._watched.exceeded()
        self.check_s = self._watched.check_s
        return used_bytes

    def close(self) -> None:
        """See `MemoryLimit.close`."""
        self._cgroup.remove()


class WatchedLimit:
    """A limit that the supervisor enforces. roots: returns processes that all others of the attempt descend from."""

    enforced_by = "measured by the supervisor"
    cgroup = ""

    def __init__(self, roots: Callable[[], Iterable[int]], memory_bytes: int) -> None:
        self._roots = roots
        self._memory_bytes = memory_bytes
        self._used_bytes = 0
        self._pause_s = self.check_s = _CHECK_MIN_S

    def exceeded(self) -> int | None:
        """See `MemoryLimit.exceeded`."""
        begun_s = time.thread_time()
        pids = [pid for root in self._roots() for pid in (root, *descendants_of(root))]
        used_bytes = sum(measure(pid, "status", _RSS) or 0 for pid in pids)
        if used_bytes > self._memory_bytes:
            used_bytes = sum(_proportional(pid) for pid in pids)
        grows = used_bytes - self._used_bytes > _GROWTH * self._memory_bytes
        self._pause_s = _CHECK_MIN_S if grows else min(_SLOWER * self._pause_s, _CHECK_MAX_S)
        self._used_bytes = used_bytes
        self.check_s = max(self._pause_s, (time.thread_time() - begun_s) / _LOAD_MAX)
        return used_bytes if used_bytes > self._memory_bytes else None

    def close(self) -> None:
        """See `MemoryLimit.close`."""


def used_together(pids: Iterable[int]) -> int:
    """Return the memory that some processes use. The slow PSS is read only if it can make much of a difference."""
    sizes = {pid: measure(pid, "status", _RSS) or 0 for pid in pids}
    largest_bytes = max(sizes.values(), default=0)
    if sum(sizes.values()) <= _DOMINANT * largest_bytes:
        return sum(sizes.values())
    return max(largest_bytes, sum(map(_proportional, sizes)))


def _proportional(pid: int) -> int:
    """Return the PSS of a process; its RSS if the kernel does not show the PSS: before 5.4, or of another user."""
    measured = (measure(pid, "status", _RSS), measure(pid, "smaps_rollup", _PSS))
    return min((size for size in measured if size is not None), default=0)


def measure(pid: int, file: str, fields: re.Pattern[bytes]) -> int | None:
    """Return the sum of some fields in bytes; None if the file has none of them or cannot be read."""
    found = fields.findall(read_file(pid, file))
    return 1024 * sum(map(int, found)) if found else None
