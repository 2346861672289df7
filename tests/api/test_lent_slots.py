"""A task lends its slot through the API for tasks (P10). The agent has one slot."""

import asyncio
from pathlib import Path

import pytest

from agent.runtable import commands as c
from agent.runtable.assignment import lent_slots
from tests.api.harness import AGENT, Prime, in_loop, prime
from tests.api.tasks import Task, apply, running
from tests.cli import terminal


async def slot(task: Task, state: str) -> tuple[int, object]:
    async with task.agent.callbacks.put(f"{task.prefix}/slot", json={"state": state}) as response:
        body = await response.json(content_type=None)
        return response.status, body.get("has_slot", body.get("code"))


async def lends(agent: Prime, task: Task) -> bool:
    run = (await agent.ok("GET", f"/api/v1/runs/{task.run}"))["run"]
    return run["instances"][0]["attempts"][0]["lends_slot"]


@in_loop
async def test_a_waiting_task_goes_on_when_the_work_in_its_slot_has_ended(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=1) as agent:
        await apply(agent, "asks", api=True)
        parent = await running(agent, "asks")
        assert await slot(parent, "waiting") == (200, False)
        child = await running(agent, "asks")
        back = asyncio.ensure_future(slot(parent, "working"))
        await agent.until(lambda: agent.replica.table.wanting)
        assert (back.done(), await lends(agent, parent)) == (False, True)
        agent.engine.release(child.attempt)
        assert (await back, await lends(agent, parent)) == ((200, True), False)


@in_loop
async def test_the_cluster_status_mentions_a_task_that_runs_without_a_slot(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=1) as agent:
        command = ("--host", str(agent.client.make_url("")), "cluster", "status")
        await apply(agent, "asks", api=True)
        task = await running(agent, "asks")
        working = await asyncio.to_thread(terminal.prime, *command)
        await slot(task, "waiting")
        waiting = await asyncio.to_thread(terminal.prime, *command)
        assert ("1/1" in working.out, working.err) == (True, "")
        assert ("0/1" in waiting.out, "1 task" in waiting.out, "1 task" in waiting.err) == (True, False, True)


@in_loop
async def test_the_limit_and_a_drain_are_refusals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lent_slots, "LENDERS_PER_SLOT", 1)
    async with prime(tmp_path, slots=1) as agent:
        await apply(agent, "asks", api=True)
        first = await running(agent, "asks")
        assert await slot(first, "deferred") == (200, False)
        second = await running(agent, "asks")
        assert await slot(second, "waiting") == (409, "too_many_waiting")
        await agent.replica.propose(c.AgentDraining(agent.replica.clock_ms(), AGENT, on=True))
        assert await slot(first, "deferred") == (409, "draining")
