"""The memory guard, against files that stand in for the kernel's, and in a small real cgroup."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from executors.base import AttemptSpec
from executors.local.cgroups import own_and_above
from executors.local.free_memory import FreeMemory
from executors.local.memory_guard import MemoryGuard
from executors.process import ProcessExecutor, create
from tests.executors.contract import MIB, in_loop, run
from tests.executors.local.kernel_memory import GIB, Kernel
from tests.executors.processes import Processes, left_of, record_of, state_of
from tests.framework.waiting import async_until, until

PHYSICAL_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


@pytest.fixture
def kernel(tmp_path: Path) -> Kernel:
    return Kernel(tmp_path / "kernel")


def supplies(kernel: Kernel) -> list[tuple[int, int]]:
    return [(supply.total_bytes, supply.available_bytes) for supply in FreeMemory(kernel.proc).supplies()]


def test_the_free_swap_of_the_host_is_available(kernel: Kernel) -> None:
    kernel.host(total=16 * GIB, available=GIB, free_swap=2 * GIB)
    assert supplies(kernel) == [(16 * GIB, 3 * GIB)]


@pytest.mark.parametrize("version", [1, 2])
def test_the_limit_of_an_ancestor_counts_and_its_cache_is_available(kernel: Kernel, version: int) -> None:
    kernel.host(total=16 * GIB, available=8 * GIB)
    kernel.cgroup(version, "pods", limit=None, held=7 * GIB, cached=GIB)
    kernel.cgroup(version, "pods/pod", limit=4 * GIB, held=3 * GIB, cached=GIB)
    kernel.cgroup(version, "pods/pod/agent", limit=2 * GIB, held=GIB // 2, cached=GIB)
    assert supplies(kernel)[:3] == [(16 * GIB, 8 * GIB), (2 * GIB, 3 * GIB // 2), (4 * GIB, GIB)]
    assert FreeMemory(kernel.proc).total_bytes() == min(2 * GIB, PHYSICAL_BYTES)


def test_a_system_without_procfs_still_has_a_total(tmp_path: Path) -> None:
    assert FreeMemory(tmp_path).total_bytes() == PHYSICAL_BYTES


async def holding(processes: Processes, executor: ProcessExecutor, size_mib: int, copies: int = 1) -> AttemptSpec:
    """Start a script that exits with 0 once its command has ended. The command's processes share their memory."""
    ready = processes.root / f"ready-{len(processes.specs)}"
    program = f"""
import os, time
data = b"x" * ({size_mib} << 20)
if all(os.fork() for _ in range({copies - 1})):
    open("{ready}", "w").close()
time.sleep(300)
"""
    spec = processes.spec(f"{sys.executable} -c '{program}'; true")
    await executor.start(spec)
    await async_until(ready.exists)
    return spec


@in_loop
async def test_only_the_largest_task_of_all_supervisors_is_killed(processes: Processes, kernel: Kernel) -> None:
    async with processes.executor() as earlier, processes.executor() as executor:
        largest = await holding(processes, earlier, 90)
        sharing = await holding(processes, executor, 40, copies=4)
        kernel.cgroup(2, "agent", limit=GIB, held=GIB - 50 * MIB, cached=0)
        MemoryGuard(state_of(largest).parent, FreeMemory(kernel.proc)).relieve()
        outcome = await executor.wait(largest.name, largest.directory)
        assert (outcome.reason, outcome.exit_code, left_of(largest)) == ("oom", 137, [])
        assert "1024Mi" in outcome.message
        assert outcome.usage is not None
        assert outcome.usage.peak_memory_bytes == pytest.approx(90 * MIB, rel=0.25)
        await executor.stop(sharing.name, sharing.directory, 0)
        assert (await executor.wait(sharing.name, sharing.directory)).stopped


@pytest.mark.parametrize(
    ("total", "available", "killed"),
    [
        (200 * MIB, 19 * MIB, True),
        (200 * MIB, 21 * MIB, False),
        (64 * GIB, 10 * MIB, True),
        (64 * GIB, 400 * MIB, False),  # short, but not because of this small task
    ],
)
@in_loop
async def test_a_task_is_killed_if_it_matters_to_a_shortage(
    processes: Processes, kernel: Kernel, total: int, available: int, killed: bool
) -> None:
    async with processes.executor() as executor:
        spec = await holding(processes, executor, 30)
        kernel.host(total=total, available=available)
        MemoryGuard(state_of(spec).parent, FreeMemory(kernel.proc)).relieve()
        await executor.stop(spec.name, spec.directory, 0)
        assert (await executor.wait(spec.name, spec.directory)).reason == ("oom" if killed else "exit_code")


@pytest.fixture
def small_cgroup() -> Iterator[Path]:
    """A cgroup of 512 MiB below this process's own. Only version 1 allows that beside running processes."""
    own = own_and_above("memory", Path("/proc/self"))
    if not own or not os.access(own[0] / "memory.limit_in_bytes", os.W_OK):
        pytest.skip("needs a writable memory cgroup of version 1")
    cgroup = own[0] / f"prime-test-{os.getpid()}"
    cgroup.mkdir()
    try:
        (cgroup / "memory.limit_in_bytes").write_text(str(512 * MIB))
        yield cgroup
    finally:
        until(lambda: not (cgroup / "cgroup.procs").read_text())
        cgroup.rmdir()


# It stops growing within the reserve, so that the result does not depend on how soon the guard gets a processor.
GROW = "import time; data = [b'x' * (1 << 20) for _ in range(470)]; time.sleep(300)"


@pytest.mark.system
@in_loop
async def test_in_a_real_cgroup_cache_is_harmless_and_a_growing_task_is_killed(
    processes: Processes, small_cgroup: Path
) -> None:
    config = {"attempts_root": str(processes.root / "attempts"), "memory_guard": "true"}
    async with create(config) as executor:
        bystander = processes.spec("exec sleep 300")
        (small_cgroup / "cgroup.procs").write_text(str(os.getpid()))  # for the supervisor to inherit
        try:
            await executor.start(bystander)
        finally:
            (small_cgroup.parent / "cgroup.procs").write_text(str(os.getpid()))
        assert str(record_of(bystander).pid) in (small_cgroup / "cgroup.procs").read_text().split()
        fill_cache = f"""{sys.executable} -c '
import tempfile, time
data = b"x" * (100 << 20)
with tempfile.TemporaryFile(dir="/var/tmp") as file:
    file.truncate(600 << 20)
    while file.read(1 << 20): pass
    time.sleep(0.5)
'"""
        assert (await run(executor, processes.spec(fill_cache))).succeeded
        growing = processes.spec(f'{sys.executable} -c "{GROW}"; true')
        outcome = await asyncio.wait_for(run(executor, growing), 60)
        assert (outcome.reason, outcome.exit_code) == ("oom", 137)
        assert "oom_kill 0" in (small_cgroup / "memory.oom_control").read_text()
        await executor.stop(bystander.name, bystander.directory, 0)
        assert (await executor.wait(bystander.name, bystander.directory)).stopped
