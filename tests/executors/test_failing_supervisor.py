"""A supervisor that hangs, and one that cannot start tasks."""

from __future__ import annotations

import asyncio
import ctypes
import os
import resource
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from executors.errors import NoSupervisor
from tests.executors.contract import AT_GATE, in_loop, run, shell_release, shell_starts
from tests.executors.processes import Processes, left_of, record_of, state_of
from tests.framework.freezing import freeze
from tests.framework.waiting import async_until

SEIZE, INTERRUPT, DETACH, ANY_THREAD = 0x4206, 0x4207, 17, 0x40000000  # linux/ptrace.h, linux/wait.h


@contextmanager
def hanging(pid: int) -> Iterator[None]:
    """Hold all threads of a process as a debugger does. SIGCONT does not end that."""
    threads = [int(thread.name) for thread in Path(f"/proc/{pid}/task").iterdir()]
    ptrace = ctypes.CDLL(None).ptrace
    for thread in threads:
        assert ptrace(SEIZE, thread, None, None) == ptrace(INTERRUPT, thread, None, None) == 0
        os.waitpid(thread, ANY_THREAD)
    try:
        yield
    finally:
        for thread in threads:
            ptrace(DETACH, thread, None, None)


@in_loop
async def test_a_stopped_supervisor_is_continued_and_its_tasks_keep_their_results(processes: Processes) -> None:
    async with processes.executor() as executor:
        executor.check_s = 0.2
        specs = [processes.spec(f"{AT_GATE}exit {code}") for code in (0, 3)]
        for spec in specs:
            await executor.start(spec)
        freeze(record_of(specs[0]).pid)
        for spec in specs:
            await shell_release(spec)
        outcomes = await asyncio.gather(*(executor.wait(spec.name, spec.directory) for spec in specs))
        assert [outcome.exit_code for outcome in outcomes] == [0, 3]


@in_loop
async def test_a_supervisor_that_hangs_for_a_while_is_reported_and_costs_no_work_p11(processes: Processes) -> None:
    async with processes.executor() as executor:
        executor.check_s = 0.2
        spec = processes.spec(AT_GATE)
        await executor.start(spec)
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        with hanging(record_of(spec).pid):
            await async_until(lambda: str(record_of(spec).pid) in executor.trouble_with(spec.name))
        await async_until(lambda: not executor.trouble_with(spec.name))
        await shell_release(spec)
        assert (await waiting).succeeded


@in_loop
async def test_the_attempts_of_a_supervisor_that_hangs_for_good_are_ended_and_lost_p3(processes: Processes) -> None:
    async with processes.executor() as executor:
        executor.check_s = 0.01
        specs = ended, _running = [processes.spec(AT_GATE) for _ in range(2)]
        for spec in specs:
            await executor.start(spec)
        with hanging(record_of(ended).pid):
            await shell_release(ended)
            outcomes = await asyncio.gather(*(executor.wait(spec.name, spec.directory) for spec in specs))
            assert [(outcome.exit_code, outcome.reason) for outcome in outcomes] == [(None, "agent_lost")] * 2
            assert [left_of(spec) for spec in specs] == [[], []]
        assert [await executor.wait(spec.name, spec.directory) for spec in specs] == outcomes


@pytest.mark.parametrize("python", ["/bin/false", "/no/such/python"])
@in_loop
async def test_without_a_supervisor_an_attempt_is_blocked_and_not_failed(
    processes: Processes, monkeypatch: pytest.MonkeyPatch, python: str
) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("")
        with monkeypatch.context() as patch:
            patch.setattr(sys, "executable", python)
            with pytest.raises(NoSupervisor) as refusal:
                await executor.start(spec)
        assert (refusal.value.reason, shell_starts(spec)) == ("blocked", 0)
        assert (await run(executor, processes.spec(""))).succeeded


@pytest.mark.parametrize("spare", [1, 4, 7])
@in_loop
async def test_a_supervisor_without_free_descriptors_blocks_one_attempt_and_is_replaced(
    processes: Processes, spare: int
) -> None:
    """It meets the limit at different steps of the start."""
    async with processes.executor() as executor:
        running, blocked = processes.spec(AT_GATE), processes.spec("")
        await executor.start(running)
        pid = record_of(running).pid
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        used = len(list(Path(f"/proc/{pid}/fd").iterdir()))
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (used + spare, limits[1]))
        with pytest.raises(NoSupervisor):
            await executor.start(blocked)
        assert await executor.attach(blocked.name, blocked.directory) is None
        assert (await run(executor, processes.spec(""))).succeeded
        await shell_release(running)
        assert (await executor.wait(running.name, running.directory)).succeeded
        assert shell_starts(blocked) == 0


@in_loop
async def test_a_log_that_cannot_be_created_blocks_the_attempt(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("")
        spec.log_directory.parent.touch()
        with pytest.raises(NoSupervisor, match=str(spec.log_directory.parent)):
            await executor.start(spec)
        assert (shell_starts(spec), list(state_of(spec).glob("*.json"))) == (0, [])
