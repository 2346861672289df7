"""An agent that is killed and started again: it finds its attempts and repeats nothing (P3).

A restart is acted by cancelling the worker and starting another on the same table, journal and engine.
"""

from __future__ import annotations

from contextlib import aclosing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.worker import reporter
from agent.worker.attempt import EndNote
from agent.worker.worker import Worker
from executors.host import boottime_s
from tests.api.harness import Prime, in_loop, prime
from tests.framework.logs import follow
from tests.worker.fixtures import (
    GATE,
    Faulty,
    attempts,
    cleaned,
    entries,
    faulty,
    journaled,
    kill,
    name_of,
    records,
    run_task,
    shown,
    start,
    taken_up,
)


async def die_before_start(agent: Prime, executor: Faulty) -> Any:
    """Kill the agent between its journaled intent and the engine's start. Return the run."""
    await agent.apply()
    executor.held.add("start")
    run = await agent.submit()
    await executor.met.wait()
    await kill(agent)
    return run


@in_loop
async def test_p3_an_intent_without_a_start_is_lost_and_never_started_again(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        run = await die_before_start(agent, executor)
        assert (await entries(agent))[name_of(agent, run)].started is None
        start(agent)
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "agent_lost"), (2, "success", None)]
        assert agent.engine.starts == {name_of(agent, run, 2): 1}


@in_loop
async def test_the_start_of_work_is_journaled_unless_it_has_ended_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_DURATION_MS=GATE)
        run = await agent.submit()
        name = await agent.running(run["id"])  # the table has the start
        assert (await entries(agent))[name].started is not None
        agent.engine.release(name)
        await agent.ended(run["id"])
        await kill(agent)
        monkeypatch.setattr(reporter, "START_HOLD_S", 3600.0)
        start(agent, keep_ended_s=3600.0)
        await agent.apply()
        short = name_of(agent, await agent.ended((await agent.submit())["id"]))
        entry = (await entries(agent))[short]
        assert (entry.started, entry.outcome is None) == (None, False)


@in_loop
async def test_p3_a_start_whose_answer_was_lost_is_found_and_not_repeated(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        await agent.apply(MOCK_DURATION_MS=GATE)
        run = await agent.submit()
        first = await agent.running(run["id"])
        executor.held.add("attach")
        await kill(agent)
        start(agent, executor)
        await executor.met.wait()
        await kill(agent)  # and dies again while it looks
        start(agent)
        agent.engine.release(first)
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
        assert agent.engine.starts == {first: 1}


@in_loop
async def test_p4_an_end_that_was_journaled_and_not_told_is_told_as_it_was(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        await kill(agent)
        note = EndNote("exit_code", 7, "as it was journaled", 1, 2, {"fact": "kept"}, None)
        await journaled(agent, lambda journal: journal.ended(name, msgspec.msgpack.encode(note)))
        agent.engine.release(name)  # the engine says 0: the journal is believed
        start(agent)
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "exit_code")]
        assert ended["instances"][0]["attempts"][0]["exit_code"] == 7
        index = agent.replica.applied_index
        await cleaned(agent)
        await kill(agent)
        start(agent)  # nothing is left to tell
        await agent.call("GET", "/healthz")
        assert agent.replica.applied_index == index


@in_loop
async def test_a_reason_of_a_later_version_is_told_as_an_executors_error(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        await kill(agent)
        note = EndNote("meteorite", None, "it fell", 1, 2, {}, None)
        await journaled(agent, lambda journal: journal.ended(name, msgspec.msgpack.encode(note)))
        start(agent)
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "executor_error")]


@in_loop
async def test_an_attempt_is_found_again_and_each_line_is_copied_once(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        # The last lines lose their line breaks. Masking would hold back a letter with which the capability begins.
        run, name = await run_task(agent, MOCK_OUTPUT="one\ntwo.\n", MOCK_ERRORS="e.\n", MOCK_OUTPUT_AT_END="3\n")
        copied = []
        async with aclosing(follow(agent.logs, run["id"], "container", 1, ended=lambda: False)) as output:
            async for line in output:
                copied.append(line)
                if len(copied) == 3:
                    break
        for _ in range(3):
            await kill(agent)
            await taken_up(start(agent), name)
        agent.engine.release(name)
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
        assert records(agent, run) == ["one", "two.", "e.", "3"]
        assert agent.engine.starts == {name: 1}


@in_loop
async def test_a_found_attempt_keeps_its_capability(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        run, name = await run_task(agent)
        capability = agent.worker.attempts[name].capability
        assert await journaled(agent, Worker.executors_in) == {"mock"}
        await kill(agent)
        worker = start(agent)
        await taken_up(worker, name)
        callback_payload = await worker.callback_payload(capability)
        assert callback_payload is not None
        assert callback_payload.run_id == run["id"]
        assert await worker.callback_payload("") is None


@in_loop
async def test_p3_a_deadline_of_another_boot_is_over(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        run = await die_before_start(agent, executor)
        slow = Faulty(agent.engine)
        slow.absence_is_proof = False  # within the same boot it would have to wait for the not-after
        start(agent, slow, boot_id="another boot")
        assert shown(await agent.ended(run["id"]))[0] == (1, "failed", "agent_lost")


@in_loop
async def test_p3_what_may_still_begin_is_waited_for_until_its_not_after(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, executor):
        run = await die_before_start(agent, executor)
        slow = Faulty(agent.engine)
        slow.absence_is_proof = False
        now_s = boottime_s()
        start(agent, slow, boottime_s=lambda: now_s + slow.start_window_s - 0.1)
        ended = await agent.ended(run["id"])
        assert shown(ended)[0] == (1, "failed", "agent_lost")
        assert agent.engine.starts[name_of(agent, run)] == 0


@in_loop
async def test_p3_an_absence_seen_before_the_not_after_is_no_proof_however_late_it_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with faulty(tmp_path) as (agent, executor):
        before_s = boottime_s()
        run = await die_before_start(agent, executor)
        slow, looks = Faulty(agent.engine), []
        slow.absence_is_proof = False

        async def attach(name: str, _directory: Path) -> None:
            looks.append(name)

        monkeypatch.setattr(slow, "attach", attach)
        start(agent, slow, boottime_s=lambda: boottime_s() + slow.start_window_s + 5 if looks else before_s)
        await agent.ended(run["id"])
        assert looks == [name_of(agent, run)] * 2


@in_loop
async def test_p3_a_refusal_that_was_journaled_holds_after_a_restart(tmp_path: Path) -> None:
    async with faulty(tmp_path) as (agent, _executor):
        await agent.apply()
        await kill(agent)
        run = await agent.submit()
        await agent.until(lambda: attempts(agent, run))
        await journaled(agent, lambda journal: journal.refuse(name_of(agent, run), "executor_error: given then"))
        start(agent)
        ended = await agent.ended(run["id"])
        assert shown(ended) == [(1, "failed", "executor_error")]
        assert "given then" in str(ended["instances"][0])
        assert not agent.engine.starts
