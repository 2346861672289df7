"""The memory limit of local attempts: for what their processes use together, not for what they reserve."""

from __future__ import annotations

import sys
from dataclasses import replace

import pytest

from executors.base import AttemptSpec, Outcome, Resources
from executors.local.cgroups import PREFIX, CgroupParent
from tests.executors.contract import MIB, in_loop, run
from tests.executors.processes import Processes, left_of
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system


LIMIT = 128 * MIB
HOLD = "import time; data = b'x' * ({size} << 20); time.sleep(30)"


def limited(processes: Processes, script: str) -> AttemptSpec:
    script = script.replace("python", sys.executable)
    return replace(processes.spec(script), resources=Resources(memory_bytes=LIMIT))


async def outcome_of(processes: Processes, script: str) -> Outcome:
    async with processes.executor() as executor:
        return await run(executor, limited(processes, script))


@in_loop
async def test_the_limit_holds_for_all_processes_together(processes: Processes) -> None:
    hold = HOLD.format(size=60)
    outcome = await outcome_of(processes, f'for i in 1 2 3; do python -c "{hold}" & done; wait')
    assert (outcome.exit_code, outcome.reason) == (137, "oom")
    assert str(LIMIT) in outcome.message
    assert left_of(processes.specs[0]) == []


@in_loop
async def test_memory_of_a_later_child_counts(processes: Processes) -> None:
    hold = HOLD.format(size=150)
    outcome = await outcome_of(processes, f'sleep 1.5; true; (true; python -c "{hold}")')
    assert outcome.reason == "oom"


@in_loop
async def test_address_space_is_not_limited(processes: Processes) -> None:
    """A Java or Node runtime reserves gigabytes and uses little.

    0x4022: private, anonymous, and without a reserve, so that a host with less memory allows it as well.
    """
    reserve = "import mmap, time; space = mmap.mmap(-1, 8 << 30, flags=0x4022); space[: 20 << 20] = bytes(20 << 20)"
    assert (await outcome_of(processes, f'python -c "{reserve}; time.sleep(0.5)"')).succeeded


@in_loop
async def test_memory_that_processes_share_counts_once(processes: Processes) -> None:
    share = """
import os, time
data = b"x" * (70 << 20)
children = [os.fork() for _ in range(3)]
time.sleep(1)
"""
    assert (await outcome_of(processes, f"exec python -c '{share}'")).succeeded


@in_loop
async def test_a_mapped_file_does_not_count(processes: Processes) -> None:
    """The kernel can take its pages back at any time. That needs a disk, and /tmp may be in memory."""
    read = """
import mmap, tempfile, time
with tempfile.TemporaryFile(dir="/var/tmp") as file:
    for _ in range(200): file.write(b"x" * (1 << 20))
    file.flush()
    pages = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    sum(pages[at] for at in range(0, len(pages), 4096))
    time.sleep(0.5)
"""
    assert (await outcome_of(processes, f"exec python -c '{read}'")).succeeded


@pytest.mark.parametrize("memory_bytes", [None, LIMIT])
@in_loop
async def test_the_record_says_how_a_limit_is_enforced(processes: Processes, memory_bytes: int | None) -> None:
    async with processes.executor() as executor:
        spec = replace(processes.spec(""), resources=Resources(memory_bytes=memory_bytes))
        facts = (await executor.start(spec)).facts
        assert (str(LIMIT) in facts.get("limits", "")) is (memory_bytes is not None)
        await executor.wait(spec.name, spec.directory)
        attached = await executor.attach(spec.name, spec.directory)
        assert attached is not None
        assert attached.facts == facts


@in_loop
async def test_a_task_that_may_not_enter_its_cgroup_is_measured(
    processes: Processes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel allows the cgroup, but not the move: here it has a file for its limit and none for its processes."""
    parent = processes.root / "cgroups"
    monkeypatch.setattr("executors.process.find_parent", lambda: CgroupParent(str(parent), 1))
    async with processes.executor() as executor:
        spec = limited(processes, f'exec python -c "{HOLD.format(size=150)}"')
        cgroup = parent / f"{PREFIX}{spec.name}"
        cgroup.mkdir(parents=True)
        (cgroup / "memory.limit_in_bytes").touch()
        assert "supervisor" in (await executor.start(spec)).facts["limits"]
        assert (await executor.wait(spec.name, spec.directory)).reason == "oom"


@pytest.mark.parametrize("agent_returns", [True, False])
@in_loop
async def test_a_limit_that_systemd_removes_is_written_again_and_measured(
    processes: Processes, monkeypatch: pytest.MonkeyPatch, agent_returns: bool
) -> None:
    """A disabled controller has no files. When it is enabled again, it has no limit and has counted no memory."""
    parent = processes.root / "cgroups"
    monkeypatch.setattr("executors.process.find_parent", lambda: CgroupParent(str(parent), 2))
    async with processes.executor() as executor:
        gate = processes.root / "grow"
        spec = limited(processes, f'until [ -e {gate} ]; do sleep 0.1; done; exec python -c "{HOLD.format(size=150)}"')
        limit = parent / f"{PREFIX}{spec.name}" / "memory.max"
        limit.parent.mkdir(parents=True)
        limit.touch()
        limit.with_name("cgroup.procs").touch()
        assert "cgroup" in (await executor.start(spec)).facts["limits"]
        limit.unlink()
        if agent_returns:
            limit.with_name("new").write_text("max\n")
            limit.with_name("new").rename(limit)
            await async_until(lambda: limit.read_text() == str(LIMIT))
        gate.touch()
        assert (await executor.wait(spec.name, spec.directory)).reason == "oom"
