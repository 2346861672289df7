"""What tests look at of local attempts: their files, and the processes that are left of them."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from executors import procfs, supervisor, supervisor_client
from executors.base import AttemptSpec
from executors.local.process_records import Record, load
from executors.process import ProcessExecutor, create
from tests.executors.contract import Work, attempts_root, shell_spec


class Processes:
    """Attempts below one root. A test has them by the fixture `processes`."""

    def __init__(self, root: Path) -> None:
        """root: a directory for them."""
        self.root = root
        self.specs: list[AttemptSpec] = []

    def spec(self, script: str) -> AttemptSpec:
        """A new one."""
        self.specs.append(shell_spec(self.root, f"prime-test-{len(self.specs) + 1}", Work(script)))
        return self.specs[-1]

    @asynccontextmanager
    async def executor(self) -> AsyncIterator[ProcessExecutor]:
        """An executor of its own; attempts outlive it."""
        async with create({"attempts_root": str(self.root / "attempts")}) as executor:
            yield executor


def state_of(spec: AttemptSpec) -> Path:
    """Where the supervisor's files of a `shell_spec` are."""
    return ProcessExecutor(attempts_root(spec)).state(spec.name)


def record_of(spec: AttemptSpec) -> Record:
    """What its supervisor has written at its start."""
    record = load(Record, state_of(spec), spec.name)
    assert record is not None
    return record


def task_of(spec: AttemptSpec) -> int:
    """The number of its first process."""
    task = record_of(spec).task(state_of(spec))
    assert task is not None
    return task[0]


def left_of(spec: AttemptSpec) -> list[int]:
    """Its processes, found as where nothing is on record of it; its supervisor included."""
    return procfs.marked(ProcessExecutor(attempts_root(spec)).marks(spec.name, spec.directory))


def supervisor_of(agent: int) -> int | None:
    """The number of the supervisor of an agent's process; None while there is none.

    Supervisors that this process has left do not count: those of earlier tests may still be ending.
    """
    left = {str(process.pid) for process in supervisor_client._left}
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            parent = int((folder / "stat").read_text().rpartition(")")[2].split()[1])
            if parent != agent or folder.name in left:
                continue
            if supervisor.__file__.encode() in (folder / "cmdline").read_bytes():
                return int(folder.name)
    return None


def kill(pid: int) -> None:
    """SIGKILL it, where it has not ended since it was seen."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


def kill_left(spec: AttemptSpec) -> None:
    """SIGKILL what is left of it; some of these end when others do."""
    for pid in left_of(spec):
        kill(pid)
