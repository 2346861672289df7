"""The worker over a whole agent: attempts that nobody can follow any more, and errors that nobody foresaw.

Each ends its attempt, once that is proven (P3), and never the agent (P1, P12).
"""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from agent.store.errors import JournalError
from agent.util.timestamps import timestamp
from agent.worker import engine_retry, worker
from executors.errors import ExecutorError, StateLost, StillRunning, Unsettled
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.framework.log_records import logged
from tests.worker.fixtures import GATE, accepts_work, attempts, faulty, kill, message_of, run_task, shown, start

pytestmark = pytest.mark.system


ERROR = RuntimeError("what it says may quote a s3cr3t")


# -- lost --------------------------------------------------------------------------------------------------------------


@in_loop
async def test_p3_work_whose_state_is_lost_is_ended_before_it_is_said_to_have_failed(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing = {"wait": StateLost("its record is damaged"), "stop": StillRunning("it does not die")}
        run = await agent.submit()
        name = await agent.running(run["id"])
        for _ in range(3):
            executor.met.clear()
            await executor.met.wait()
        assert attempts(agent, run)[0].open
        del executor.failing["stop"]
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "executor_error")]
        assert "its record is damaged" in message_of(ended)
        assert agent.engine.starts == {name: 1}
        explained = await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain")
        assert "its record is damaged" in explained["explanations"][0]["why"]


@in_loop
async def test_what_stays_open_because_it_is_not_proven_ended_is_said_in_the_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """P11."""
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing = {"wait": StateLost("lost"), "stop": ExecutorError("who knows")}
        run = await agent.submit()
        await agent.running(run["id"])
        while not logged(caplog, engine_retry, run=run["id"], error="who knows"):
            executor.met.clear()
            await executor.met.wait()
        executor.failing.clear()
        await agent.ended(run["id"])


@in_loop
async def test_p11_what_stays_open_because_it_is_not_proven_ended_is_explained(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing = {"wait": StateLost("lost"), "stop": ExecutorError("who knows")}
        run = await agent.submit()
        await agent.running(run["id"])
        while not engine_retry.UNPROVEN.of_run(run["id"]):
            executor.met.clear()
            await executor.met.wait()
        (stuck,) = engine_retry.UNPROVEN.of_run(run["id"]).values()
        (explanation,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["explanations"]
        assert timestamp(stuck.since_ms) in explanation["why"]
        assert "who knows" in explanation["why"]
        assert (explanation["until"], explanation["stalled"]) == (None, True)
        executor.failing.clear()
        await agent.ended(run["id"])
        assert not engine_retry.UNPROVEN.of_run(run["id"])
        (explanation,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["explanations"]
        assert "executor_error" in explanation["why"]


@pytest.mark.parametrize("error", [None, StateLost("its record is damaged"), ExecutorError("404: what is that?")])
@in_loop
async def test_p3_work_that_had_started_and_cannot_be_found_is_ended_and_not_started_again(
    tmp_path: Path, error: ExecutorError | None
) -> None:
    """None: the engine has forgotten it."""
    async with faulty(tmp_path) as (agent, executor):
        run, name = await run_task(agent)
        await kill(agent)
        if error is None:
            del agent.engine.attempts[name]
        else:
            executor.failing["attach"] = error
        start(agent, executor)
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "executor_error")]
        assert error is None or str(error) in message_of(ended)
        assert ended["instances"][0]["attempts"][0]["started_at"] is not None
        assert agent.engine.starts == {name: 1}


@in_loop
async def test_p3_a_start_that_is_unsettled_and_then_lost_is_ended(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply()
        executor.failing = {"start": Unsettled("too many open files"), "attach": StateLost("it runs, unrecorded")}
        run = await agent.submit()
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "executor_error")]
        assert await executor.list_names({}) == frozenset()


@in_loop
async def test_p1_work_whose_state_is_lost_can_be_cancelled(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing = {"wait": Unsettled("not now")}
        run = await agent.submit()
        await agent.running(run["id"])
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")
        executor.failing["wait"] = StateLost("never")
        ended = await agent.ended(run["id"])
        assert (ended["state"], shown(ended)) == ("cancelled", [(1, "cancelled", "cancelled")])


# -- not foreseen ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("method", ["start", "wait"])
@in_loop
async def test_p12_an_error_that_nobody_foresaw_ends_its_attempt_and_not_the_agent(
    tmp_path: Path, method: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing[method] = ERROR
        run = await agent.submit()
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "executor_error")]
        assert "RuntimeError" in message_of(ended)
        assert "s3cr3t" not in str(ended)
        (record,) = logged(caplog, worker, run=run["id"])
        assert record.exc_info is not None
        executor.failing.clear()
        await accepts_work(agent)


@in_loop
async def test_p12_nor_does_one_when_it_is_looked_for_after_a_restart(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        run, name = await run_task(agent)
        await kill(agent)
        executor.failing["attach"] = ERROR
        start(agent, executor)
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "executor_error")]
        assert agent.engine.starts == {name: 1}
        executor.failing.clear()
        await accepts_work(agent)


@in_loop
async def test_p3_an_attempt_that_the_agents_error_met_is_open_until_it_is_proven_ended(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        executor.failing = {"wait": ERROR, "stop": ERROR}
        run = await agent.submit()
        await agent.running(run["id"])
        for _ in range(3):
            executor.met.clear()
            await executor.met.wait()
        assert attempts(agent, run)[0].open
        await agent.apply("meanwhile")
        other = await agent.submit("meanwhile")
        while other["id"] not in {attempt.run_id for attempt in agent.worker.attempts.values()}:  # noqa: ASYNC110  nothing tells
            await asyncio.sleep(0)
        executor.failing.clear()
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "executor_error")]
        assert (await agent.ended(other["id"]))["state"] in ("success", "failed")


@in_loop
async def test_p1_an_error_that_nobody_foresaw_while_work_is_prepared_refuses_it_for_good(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        with monkeypatch.context() as patch:
            patch.setattr(shutil, "disk_usage", {}.__getitem__)
            run = await agent.submit()
            ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "executor_error")]
        assert "KeyError" in message_of(ended)
        assert not agent.engine.starts
        await accepts_work(agent)


@in_loop
async def test_p9_a_journal_that_fails_ends_the_agent(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        agent.worker.journal._failure = "the disk has failed"
        agent.engine.release(name)
        working = agent.tasks.pop()
        with pytest.raises(ExceptionGroup) as caught:
            await working
        assert caught.group_contains(JournalError, match="the disk has failed")
        assert attempts(agent, run)[0].open
        agent.worker.journal._failure = None


# -- work that must not run twice --------------------------------------------------------------------------------------


async def apply_once_only(agent: Prime, **config: str) -> None:
    behavior = "behavior: {on_agent_lost: wait, retry: {count: 3, delay: 0s}}\n"
    specs = [{"path": "job.yaml", "yaml": job_yaml(**config) + behavior}]
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})


@in_loop
async def test_p3_work_that_must_not_run_twice_is_not_retried_if_it_may_have_started(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await apply_once_only(agent)
        executor.failing = {"start": Unsettled("too many open files"), "attach": StateLost("it runs, unrecorded")}
        run = await agent.submit()
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "executor_error")]


@in_loop
async def test_p3_the_exit_code_that_an_engine_gives_after_a_power_cut_is_a_loss(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await apply_once_only(agent, MOCK_DURATION_MS=GATE, MOCK_EXIT_CODE="255")
        run = await agent.submit()
        name = await agent.running(run["id"])
        await kill(agent)
        agent.engine.release(name)
        start(agent, executor, boot_id="another boot")
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "agent_lost")]
