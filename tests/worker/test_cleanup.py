"""What ended attempts leave behind, and its removal."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.worker import cleanup
from executors.errors import EngineUnreachable, ExecutorError
from tests.api.harness import in_loop, prime
from tests.framework.log_records import logged
from tests.worker.fixtures import (
    GATE,
    Faulty,
    accepts_work,
    cleaned,
    entries,
    faulty,
    journaled,
    kill,
    name_of,
    start,
)

ERROR = RuntimeError("its text may quote a s3cr3t")


@in_loop
async def test_ended_attempts_are_removed_and_forgotten(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        await agent.ended((await agent.submit())["id"])
        await cleaned(agent)
        assert await entries(agent) == {}
        assert agent.engine.names({}) == frozenset()
        assert list((tmp_path / "attempts").iterdir()) == []


@in_loop
async def test_what_an_earlier_agent_has_left_is_removed_at_the_start(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_DURATION_MS=GATE)
        await kill(agent)
        start(agent, keep_ended_s=3600.0)
        run = await agent.submit()
        name = await agent.running(run["id"])
        agent.engine.release(name)
        await agent.ended(run["id"])
        await kill(agent)  # within the time in which an ended attempt can be looked at
        assert agent.engine.names({}) == {name}
        await journaled(agent, lambda journal: journal.refuse("refused-once", "and told"))
        start(agent, keep_ended_s=0.0)
        while await entries(agent):
            pass
        assert agent.engine.names({}) == frozenset()
        assert list((tmp_path / "attempts").iterdir()) == []


@in_loop
async def test_what_cannot_be_removed_stays_in_the_journal_for_the_next_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply()
        executor.failing["remove"] = ExecutorError("a removal does not end")
        run = await agent.submit()
        await agent.ended(run["id"])
        await executor.met.wait()
        await cleaned(agent)
        assert list(await entries(agent)) == [name_of(agent, run)]
        assert logged(caplog, cleanup, attempt=name_of(agent, run))
        await kill(agent)
        executor.failing["remove"] = EngineUnreachable("away")
        executor.met.clear()
        start(agent, executor)
        await executor.met.wait()
        executor.failing.clear()
        while await entries(agent):
            pass


@in_loop
async def test_the_end_of_the_agent_removes_what_its_time_allows(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        await kill(agent)
        executor = Faulty(agent.engine)
        worker = start(agent, executor, keep_ended_s=3600.0)
        await agent.ended((await agent.submit())["id"])
        await kill(agent)
        executor.held.add("remove")
        await worker.cleanup.remove_now(0.01)
        assert logged(caplog, cleanup, count=1)
        executor.held.clear()
        await worker.cleanup.remove_now(60.0)
        assert await entries(agent) == {}


@in_loop
async def test_p12_an_error_that_nobody_foresaw_while_it_cleans_up_costs_that_alone(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply()
        executor.failing["remove"] = ERROR
        run = await agent.submit()
        await agent.ended(run["id"])
        await executor.met.wait()
        await cleaned(agent)
        assert list(await entries(agent)) == [name_of(agent, run)]
        (record,) = logged(caplog, cleanup, attempt=name_of(agent, run))
        assert record.exc_info is not None
        executor.failing.clear()
        await accepts_work(agent)
