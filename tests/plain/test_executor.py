"""The executor of plain mode: the contract of all executors, and P3 without a supervisor and a watchdog."""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from agent.leases.interface import FOREVER, Guarded
from agent.leases.keepers import Keepers
from executors.base import AttemptSpec, Executor, Resources, Stream
from executors.errors import ExecutorError, StartRefused
from executors.host import boottime_s
from executors.plain.executor import PlainExecutor
from executors.process import ProcessExecutor
from tests.executors import contract
from tests.executors.contract import (
    GATED,
    ShellUnderTest,
    Work,
    assert_silent,
    content,
    in_loop,
    lines_of,
    opened,
    run,
    until_seen,
)
from tests.framework.packages import need

pytestmark = pytest.mark.system


LOOP = "sh -c \"trap '' TERM; while :; do echo alive; sleep 0.02; done\" > out/child &"
WITH_CHILD = f"{LOOP}\nuntil [ -s out/child ]; do sleep 0.02; done; echo ready"
GREEN_AT_STOP = Work("trap 'exit 0' TERM; echo ready; while :; do sleep 0.02; done")


class Plain(ShellUnderTest):
    def executor(self) -> PlainExecutor:
        return PlainExecutor(self.root / "attempts")


@pytest.fixture
def under_test(tmp_path: Path) -> Plain:
    return Plain(tmp_path)


async def begin(executor: Executor, spec: AttemptSpec) -> int:
    """Start work, wait until it is ready, and return the pid of its keeper."""
    started = await executor.start(spec)
    await until_seen(executor, spec, b"ready")
    return int(started.facts["pid"])


@pytest.mark.parametrize("kind", [PlainExecutor, ProcessExecutor])
@in_loop
async def test_background_work_gets_time_to_finish_and_a_stop_interrupts_it(under_test: Plain, kind: type) -> None:
    need("ps", "procps")
    async with kind(under_test.root / "attempts") as executor:
        spec = under_test.spec(Work("sleep 1000 & (sleep 0.5; echo done) &"))
        outcome = await run(executor, spec)
        assert (outcome.succeeded, "killed_processes" in outcome.facts) == (True, False)
        assert content(await lines_of(executor, spec), Stream.STDOUT) == b"done\n"

        endless = "(while kill -0 $$ 2> /dev/null; do sleep 0.02; done; echo ready; while :; do sleep 0.02; done) &"
        spec = under_test.spec(Work(endless))
        await begin(executor, spec)
        await executor.stop(spec.name, spec.directory, 1)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.stopped, "killed_processes" in outcome.facts) == (True, False)


class TestContract(contract.ExecutorContract, contract.ShellContract, contract.CapturedLogContract):
    """Without the stated limits: the survival of tasks, daemons and memory. The tests below take their place."""

    test_an_agent_started_again_finds_its_running_work = None
    test_an_agent_started_again_can_stop_its_work = None
    test_everything_that_was_started_ends_with_a_stop = None
    test_what_the_work_leaves_behind_ends_with_it = None
    test_memory_beyond_the_limit_is_not_to_be_had = None


@in_loop
async def test_p3_a_task_ends_with_its_agent_and_is_lost_even_with_exit_code_0(under_test: Plain) -> None:
    async with under_test.executor() as first, opened(under_test) as second:
        spec = under_test.spec(GREEN_AT_STOP)
        first.lease(spec.name, FOREVER, 60)  # the task must reach its own exit within the grace
        await begin(first, spec)
        waiting = asyncio.create_task(second.wait(spec.name, spec.directory))
        assert not (await asyncio.wait([waiting], timeout=0.1))[0], "the next agent waits for the keeper"
        await first.close()
        assert ((await waiting).exit_code, (await waiting).reason) == (0, "agent_lost")
        await second.start(spec)
    assert under_test.starts(spec) == 1


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
@in_loop
async def test_p3_a_task_ends_with_its_keeper(under_test: Plain, number: int) -> None:
    async with under_test.executor() as executor:
        spec = under_test.spec(Work(f"{WITH_CHILD}; wait"))
        executor.lease(spec.name, FOREVER, 0.05)
        os.kill(await begin(executor, spec), number)
        assert (await executor.wait(spec.name, spec.directory)).reason == "agent_lost"
        assert_silent(spec, "child")


@in_loop
async def test_p3_a_stop_ends_the_task_of_a_stuck_keeper(under_test: Plain, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("executors.plain.executor._STOP_SLACK_S", 0.05)
    async with opened(under_test) as executor:
        os.kill(await begin(executor, spec := under_test.spec(Work(f"{WITH_CHILD}; wait"))), signal.SIGSTOP)
        await executor.stop(spec.name, spec.directory, 0)
        assert_silent(spec, "child")


@in_loop
async def test_p3_what_a_task_leaves_in_its_group_ends_with_it(under_test: Plain) -> None:
    async with opened(under_test) as executor:
        outcome = await run(executor, spec := under_test.spec(Work(f"{WITH_CHILD}; exit 4")))
        assert (outcome.exit_code, outcome.stopped) == (4, False)
        assert_silent(spec, "child")


@in_loop
async def test_p3_a_stop_reaches_a_child_in_another_session(under_test: Plain) -> None:
    need("ps", "procps")
    setsid = shlex.join([sys.executable, "-Sc", "import os, sys; os.setsid(); os.execvp('sh', sys.argv[1:])"])
    async with opened(under_test) as executor:
        await begin(executor, spec := under_test.spec(Work(f"{setsid} {WITH_CHILD}; wait")))
        await executor.stop(spec.name, spec.directory, 0.05)
        assert_silent(spec, "child")


@in_loop
async def test_p3_a_stop_before_the_start_prevents_it(under_test: Plain) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(GATED)
        await executor.stop(spec.name, spec.directory, 0)
        with pytest.raises(StartRefused):
            await executor.start(spec)
    assert under_test.starts(spec) == 0


@in_loop
async def test_p3_the_keeper_ends_a_task_with_its_lease_unless_the_job_waits(under_test: Plain) -> None:
    async with opened(under_test) as executor:
        keepers, fenced, waits = Keepers(executor), under_test.spec(GREEN_AT_STOP), under_test.spec(GATED)
        assert await keepers.guard(fenced.name, Guarded(1, waits=False, end={})), "there is no lease yet"
        await keepers.renew(FOREVER, 1, 5)
        for spec in (fenced, waits):
            assert not await keepers.guard(spec.name, Guarded(1, spec is waits, {}))
        await executor.start(waits)
        keeper = await begin(executor, fenced)
        os.kill(keeper, signal.SIGSTOP)  # so that it gets the renewal in time on any machine
        await keepers.bind(boottime_s() + 0.1)
        await keepers.renew(until_s := boottime_s() + 0.4, 1, 5)
        os.kill(keeper, signal.SIGCONT)
        assert (await executor.wait(fenced.name, fenced.directory)).reason == "fenced"
        assert boottime_s() >= until_s
        await under_test.release(waits)
        assert (await executor.wait(waits.name, waits.directory)).succeeded


@in_loop
async def test_p8_no_file_has_a_secret_that_the_task_prints_in_pieces(under_test: Plain) -> None:
    spec = under_test.spec(Work('printf "is s3cret-"; sleep 0.05; echo of-mine; printf "$KEY" >&2'))
    spec = replace(spec, environment={"KEY": "s3cret-of-mine"}, masked=("s3cret-of-mine",))
    async with opened(under_test) as executor:
        await run(executor, spec)
        lines = await lines_of(executor, spec)
    assert [content(lines, stream) for stream in Stream] == [b"is ***\n", b"***"]
    assert not [file for file in under_test.root.rglob("*") if file.is_file() and b"s3cret" in file.read_bytes()]


@in_loop
async def test_what_plain_mode_cannot_do_is_reported(under_test: Plain) -> None:
    async with under_test.executor() as executor:
        assert await executor.check_user("nobody")
        limited = replace(under_test.spec(Work("true")), resources=Resources(memory_bytes=1))
        assert (await run(executor, limited)).succeeded
        assert b"memory limit" in content(await lines_of(executor, limited), Stream.STDERR)
        with pytest.raises(ExecutorError, match="too long"):
            await executor.start(replace(under_test.spec(Work("true")), environment={"LARGE": "x" * 3 * 2**20}))


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="the supervisor needs Linux")
@in_loop
async def test_p3_plain_mode_does_not_take_over_from_a_running_supervisor(under_test: Plain) -> None:
    async with ProcessExecutor(under_test.root / "attempts") as supervised:
        await supervised.start(spec := under_test.spec(GATED))
        with pytest.raises(ExecutorError, match=spec.name):
            under_test.executor().refuse_supervised()
        await supervised.stop(spec.name, spec.directory, 0)
    under_test.executor().refuse_supervised()
