"""What a measured system has to offer, and what its processes use."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, Protocol

from executors.procfs import read_file, trees

TICKS_A_SECOND: Final = os.sysconf("SC_CLK_TCK")
MIB: Final = 1024  # KiB
SHORT: Final = "true"
STAMP: Final = "stamp"  # the job that writes when it began


class Missing(Exception):
    """A system cannot be measured, because something is not installed. The message says what."""


class Client(Protocol):
    """A client for one thread."""

    def submit(self, job: str, key: str) -> Any:
        """Request a run of SHORT or STAMP. Returns what `wait` takes."""

    def wait(self, run: Any) -> None:
        """Return when the run has ended. Fails if it did not succeed."""


class System(ABC):
    """One system that runs commands."""

    name = ""
    how = ""  # its configuration

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.stamps = folder / "stamps"
        self.commands = {SHORT: "true", STAMP: f"exec date +%s%N >> {self.stamps}"}

    @abstractmethod
    def start(self) -> None:
        """Return when it accepts runs of both jobs. Raises Missing."""

    @abstractmethod
    def stop(self) -> None:
        """End all its processes. Also called after a failed start."""

    @abstractmethod
    def client(self) -> Client:
        """Return a new client."""

    @abstractmethod
    def servers(self) -> list[int]:
        """Return the pids of the processes that started all others."""


def cpu_s(servers: Iterable[int]) -> float:
    """Return the CPU time of processes and all below them, including those that have ended."""
    ticks = 0
    for pid in trees(servers):
        fields = read_file(pid, "stat").rpartition(b")")[2].split()
        ticks += sum(map(int, fields[11:15]))  # user, system, and both of the children that were waited for
    return ticks / TICKS_A_SECOND


def memory_mib(servers: Iterable[int]) -> float:
    """Return the memory of processes and all below them. Shared pages count once."""
    total_kib = 0
    for pid in trees(servers):
        lines = read_file(pid, "smaps_rollup").splitlines()
        total_kib += sum(int(line.split()[1]) for line in lines if line.startswith(b"Pss:"))
    return total_kib / MIB
