"""The peak memory and CPU time of a local attempt (docs/reference/executors.md#memory-and-cpu-usage).

When the task ends, the kernel reports the CPU time of all processes that it waited for, and the peak of the largest.
Samples add what that misses: the sum of several processes, and those that nobody waited for. A cgroup's own peak is not
used, because it includes cached files.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import os
import re
import resource
import time
from collections.abc import Callable, Iterable
from typing import Final

from executors.base import Usage
from executors.local.memory_limit import measure, used_together
from executors.procfs import descendants_of, read_file

_LOAD_MAX: Final = 0.02  # part of a processor that the samples of one attempt may use
_TOLERANCE: Final = 1.05  # the kernel's figure is preferred unless a sample exceeds it by this factor
_MAPPED: Final = re.compile(rb"^RssFile:\s+(\d+) kB", re.MULTILINE)
_PEAK: Final = re.compile(rb"^VmHWM:\s+(\d+) kB", re.MULTILINE)


def sample_pause_s(age_s: float) -> float:
    """Return the time until the next sample of an attempt. Short attempts get none."""
    return min(max(age_s / 10, 0.25), 5.0)


class UsageMeter:
    """The meter of one attempt. roots: returns processes that all others of the attempt descend from."""

    def __init__(self, roots: Callable[[], Iterable[int]]) -> None:
        self._roots = roots
        self._begun_s = time.monotonic()
        self._due_s = self._begun_s + sample_pause_s(0)
        self._kernel_bytes = self._sampled_bytes = self._mapped_bytes = 0
        self._kernel_cpu_ms = self._sampled_cpu_ms = 0

    def sample_if_due(self) -> float:
        """Take a sample if one is due. Returns the seconds until the next."""
        now_s = time.monotonic()
        if now_s >= self._due_s:
            before_s = time.thread_time()
            pids = [pid for root in self._roots() for pid in (root, *descendants_of(root))]
            self._sampled_cpu_ms = max(self._sampled_cpu_ms, self._kernel_cpu_ms + sum(map(_cpu_ms, pids)))
            self._sampled_bytes = max(self._sampled_bytes, used_together(pids))
            self._mapped_bytes = max([self._mapped_bytes, *(measure(pid, "status", _MAPPED) or 0 for pid in pids)])
            cost_s = time.thread_time() - before_s
            self._due_s = now_s + max(sample_pause_s(now_s - self._begun_s), cost_s / _LOAD_MAX)
        return self._due_s - now_s

    def task_ended(self, used: resource.struct_rusage) -> None:
        """Take the kernel's figures for the task, and make a sample of its remaining processes due."""
        self._kernel_cpu_ms = round(1000 * (used.ru_utime + used.ru_stime))
        if 1024 * used.ru_maxrss > (measure(os.getpid(), "status", _PEAK) or 0):  # a task inherits this process's peak
            self._kernel_bytes = 1024 * used.ru_maxrss - self._mapped_bytes
        self._due_s = 0.0

    def usage(self, at_limit_bytes: int | None) -> Usage:
        """Return the result. at_limit_bytes: what its processes used when they exceeded their memory limit."""
        peak_bytes, memory_source = _better(self._kernel_bytes, max(self._sampled_bytes, at_limit_bytes or 0))
        cpu_ms, cpu_source = _better(self._kernel_cpu_ms, self._sampled_cpu_ms)
        return Usage(cpu_ms, cpu_source, peak_bytes, memory_source) if peak_bytes > 0 else Usage(cpu_ms, cpu_source)


def _better(of_kernel: int, sampled: int) -> tuple[int, str]:
    return (sampled, "sampled") if sampled > _TOLERANCE * of_kernel else (of_kernel, "kernel")


def _cpu_ms(pid: int) -> int:
    """Return the CPU time of a process and of the children that it has waited for; 0 if it is gone."""
    ticks = read_file(pid, "stat").rpartition(b")")[2].split()[11:15]  # utime, stime, cutime and cstime in proc(5)
    return 1000 * sum(map(int, ticks)) // os.sysconf("SC_CLK_TCK")
