"""Attempts without a record or without a place in the table: they are ended at the next start."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from pathlib import Path

import msgspec
import pytest

from agent.worker.attempt import Intent
from agent.worker.recovery import orphans
from executors import procfs
from executors.base import AttemptSpec
from executors.errors import EngineUnreachable
from executors.process import ProcessExecutor
from tests.api.harness import in_loop, prime
from tests.framework.log_records import logged
from tests.worker.fixtures import GATE, Faulty, accepts_work, entries, journaled, kill, run_task, start

ERROR = RuntimeError("its text may quote a s3cr3t")


@in_loop
async def test_what_no_record_knows_is_ended_and_removed(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        labels = {"io.prime.agent": "agent-1"}
        for name, mine in (("stray", labels), ("another-agents", {"io.prime.agent": "agent-2"})):
            agent.engine.start(
                AttemptSpec(name, tmp_path, tmp_path, labels=mine, environment={"MOCK_DURATION_MS": GATE})
            )
        executor = Faulty(agent.engine)
        executor.failing["stop"] = EngineUnreachable("away")
        worker = start(agent, executor, labels=labels)
        await executor.met.wait()
        executor.failing.clear()
        await worker.orphans.end_strays(["mock"])  # as when the engine answers again
        assert agent.engine.names({}) == {"another-agents"}


@in_loop
async def test_p3_work_that_the_table_has_closed_is_ended_at_the_start(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        intent = Intent("0000000000000000", "container", 1, 1, "mock", "", "capability")
        await journaled(agent, lambda journal: journal.intend("closed", msgspec.msgpack.encode(intent), 0.0, "boot"))
        agent.engine.start(AttemptSpec("closed", tmp_path, tmp_path, environment={"MOCK_DURATION_MS": GATE}))
        start(agent)
        while await entries(agent):
            pass
        assert agent.engine.names({}) == frozenset()


@pytest.mark.parametrize("error", [ERROR, EngineUnreachable("away")])
@pytest.mark.parametrize("method", ["list_names", "stop"])
@in_loop
async def test_p12_strays_that_cannot_be_ended_hold_up_nothing(tmp_path: Path, method: str, error: Exception) -> None:
    async with prime(tmp_path) as agent:
        await kill(agent)
        agent.engine.start(AttemptSpec("stray", tmp_path, tmp_path, environment={"MOCK_DURATION_MS": GATE}))
        executor = Faulty(agent.engine)
        executor.failing[method] = error
        worker = start(agent, executor)
        await executor.met.wait()
        executor.failing.clear()
        await accepts_work(agent)
        await worker.orphans.end_strays(["mock"])
        assert "stray" not in agent.engine.names({})


@pytest.mark.parametrize("used", [True, False])
@in_loop
async def test_an_engine_that_is_away_may_hold_strays_where_it_was_used(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, used: bool
) -> None:
    async with prime(tmp_path) as agent:
        if used:
            await agent.apply()
            await agent.ended((await agent.submit())["id"])
        await kill(agent)
        executor = Faulty(agent.engine)
        executor.failing["list_names"] = EngineUnreachable("away")
        start(agent, executor)
        await executor.met.wait()
        executor.failing.clear()
        await accepts_work(agent)
        assert bool(logged(caplog, orphans, executor="mock")) is used


@in_loop
async def test_p3_a_stray_process_is_ended_and_what_it_was_given_is_removed(tmp_path: Path) -> None:
    """It is known by its name alone; the journal has no row that would say where it works."""
    async with prime(tmp_path) as agent, ProcessExecutor(tmp_path / "attempts") as executor:
        await kill(agent)
        labels = {"io.prime.agent": "agent-1"}
        name = "prime-cluster1-1-0123456789abcdef-some-hook-2"
        directory = tmp_path / "attempts" / "0123456789abcdef" / "some-hook" / "2"
        (directory / "in").mkdir(parents=True)
        (directory / "in" / ".secret").write_text("PASSWORD='s3cr3t'\n")
        spec = AttemptSpec(name, directory, tmp_path / "log", ("sleep", "600"), labels=labels)
        pid = int((await executor.start(spec)).facts["pid"])
        (task,) = procfs.descendants(pid)
        try:
            worker = start(agent, executor, labels=labels)
            until_s = time.monotonic() + 30
            while await executor.list_names(labels) or [*(tmp_path / "attempts").iterdir()]:
                assert time.monotonic() < until_s, "it is still listed"
                await asyncio.sleep(0)
            assert procfs.start_ticks(task) is None
            assert not worker.attempts
        finally:
            if procfs.start_ticks(task) is not None:
                os.kill(task, signal.SIGKILL)


@in_loop
async def test_what_is_being_begun_is_no_stray(tmp_path: Path) -> None:
    """P1: the journal has no row of it yet."""
    async with prime(tmp_path) as agent:
        _run, name = await run_task(agent)
        await journaled(agent, lambda journal: journal.forget([name]))
        await agent.worker.orphans.end_strays(["mock"])
        assert agent.engine.names({}) == {name}
        agent.engine.release(name)
        agent.worker.attempts[name].task.cancel()  # type: ignore[union-attr]  # it has one
