"""The state of a job with retries, overrides and repairs; that of assets; and failed runs that tasks have started."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from agent.runtable import levels
from executors.base import AttemptSpec, Started
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import PLANS, Warehouse, day, hook, job, settle, warehouse
from tests.api.tasks import CONFIG, apply, running

STATE = "/api/v1/projects/p/jobs/poll/state"
GROWS = '{"_state": {"seen": "{{ .state.seen }}x"}, "_prime_warning": "no fault"}'


def poll(*above: str, outputs: str = GROWS, **keys: Any) -> dict[str, Any]:
    return job(
        "poll", *above, query=outputs, **{"state": {"seen": "", "other": 0}, "behavior": {}, "schedule": {}, **keys}
    )


@asynccontextmanager
async def with_outputs(root: Path) -> AsyncIterator[Warehouse]:
    """A warehouse in which a query that begins with a brace is the outputs of its attempt."""
    async with warehouse(root) as house:
        start = house.agent.engine.start

        def writing(spec: AttemptSpec) -> Started:
            if spec.environment["QUERY"].startswith("{"):
                (spec.directory / "out/outputs.json").write_text(spec.environment["QUERY"])
            return start(spec)

        house.agent.engine.start = writing
        yield house


async def seen(agent: Prime) -> str:
    return (await agent.ok("GET", STATE))["value"]["seen"]


async def run(agent: Prime, **sent: Any) -> Any:
    return await agent.ended((await agent.submit("poll", sent))["id"])


async def act(agent: Prime, ended: Any, action: str, **sent: Any) -> Any:
    return await agent.ended((await agent.ok("POST", f"/api/v1/runs/{ended['id']}/{action}", sent))["run"]["id"])


@in_loop
async def test_a_retry_saves_once_and_never_over_a_newer_state(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent, house.down = house.agent, {"poll.check"}
        await house.apply(poll(hooks=[hook("check", "post"), hook("tidy", "teardown")]))
        first, second, marked = [await run(agent) for _ in range(3)]
        await act(agent, marked, "mark", state="success", reason="by hand")
        assert (first["state"], await seen(agent)) == ("failed", "")
        house.down = set()
        assert ((await act(agent, second, "retry"))["state"], await seen(agent)) == ("success", "x")
        again = await act(agent, second, "clear", instances=["container"], downstream=False)
        assert ([len(one["attempts"]) for one in again["instances"]], await seen(agent)) == ([1, 2, 3, 2, 3], "x")
        late = await act(agent, first, "retry")
        assert [one["name"] for one in late["instances"] if second["id"] in one["message"]] == ["check"]
        assert ((await act(agent, first, "retry", only_failed=False))["state"], await seen(agent)) == ("success", "xx")
        for part in ("explain", "assets", "outputs", "diff", "code"):
            await agent.ok("GET", f"/api/v1/runs/{second['id']}/{part}")


@in_loop
async def test_users_set_a_version_and_runs_with_other_code_only_read(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent, sent = house.agent, {"value": {"seen": "a"}, "version": 0, "reason": "why"}
        await house.apply(poll())
        assert await agent.refused("PUT", STATE, sent | {"value": {"sen": 1}}) == (422, "invalid")
        assert (await agent.ok("PUT", STATE, sent))["value"] == {"seen": "a", "other": 0}
        assert await agent.refused("PUT", STATE, sent) == (409, "state_moved")
        file = {"spec": {"path": "job.yaml", "yaml": json.dumps(poll())}}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/runs", file)
        await run(agent, config={"MORE": "1"})
        assert (['"ax"' in line for line in house.written], await seen(agent)) == ([True, True], "a")
        await asyncio.gather(*(run(agent) for _ in range(3)))
        await house.apply(poll(state={"seen": "new", "more": 1}))
        assert (await agent.ok("GET", STATE))["value"] == {"seen": "axxx", "more": 1}
        await house.apply(poll(outputs='{"_state": 1}', state=None))
        assert ((await run(agent))["state"], await agent.refused("GET", STATE)) == ("success", (404, "no_state"))


@in_loop
async def test_bad_state_fails_its_attempt(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        await house.apply(poll())
        await house.agent.ok("PUT", "/api/v1/projects/p/secrets/KEY", {"value": "a-secret"})
        texts = '{"_state": {"sen": 1}}', '{"_state": 1}', '{"_state":', GROWS.replace("state.seen", "secret.KEY")
        for spec in (*(poll(outputs=text) for text in texts), poll(task={"for_each": {"values": ["a"]}})):
            await house.apply(spec)
            ended = await run(house.agent)
            assert (ended["instances"][1]["state"], await seen(house.agent)) == ("failed", "")


@in_loop
async def test_a_repair_mends_a_failed_tick_and_nothing_repeats_a_success(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent, house.down = house.agent, {"poll.check"}
        follower = poll(schedule={"after": "load"}, hooks=[hook("check", "post")])
        await settle(house, job("load"), follower, ticks=2)
        house.down = set()
        await house.repair(project="p")
        assert (house.written, await seen(agent)) == (["poll.check 1 v1"], "x")
        await settle(house, job("report", "poll"), ticks=4)
        period = {"project": "p", "start": day(1)}
        assert await agent.refused("POST", "/api/v1/replays", period | {"job": "poll"}) == (422, "invalid")
        answer = await agent.ok("POST", "/api/v1/replays", period | {"job": "load", "downstream": True})
        assert "job state poll --set" in str(answer["notes"])
        await house.rest()
        assert (await house.wrong(), await house.plan(project="p", stale=True)) == ((0, 0), ([], {}))
        days = {"from": "2024-01-01", "to": "2024-01-01", "again": True}
        assert "job state" in str((await agent.ok("POST", PLANS, {"project": "p", "backfill": days}))["plan"])
        await house.repair(project="p", backfill=days)
        assert (house.written, await seen(agent)) == (["load 1 v1", "load 1 v1"], "x")


@in_loop
async def test_tasks_of_dags_change_keys_of_an_asset_at_the_same_time(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        step = {"task": "container", "executor": "mock", "config": {**CONFIG, "PRIME_AIRFLOW": "task a"}}
        await apply(agent, "dag", task=None, steps={"container": step}, api=True)
        await apply(agent, "other", api=True)
        task, other = await running(agent, "dag"), await running(agent, "other")
        await asyncio.gather(*(task.ask("asset-state", {"asset": "s3://a", "changes": {key: 1}}) for key in "abcd"))
        await task.ask("asset-state", {"asset": "s3://a", "changes": {"d": None}})
        assert (await task.ask("asset-state", {"asset": "s3://a", "changes": {"a": "x" * 65_536}}))[0] == 422
        assert await task.ask("asset-state?asset=s3://a") == (200, {"value": dict.fromkeys("abc", 1)})
        assert (await other.ask("asset-state?asset=s3://a"))[0] == 403
        await task.ask("asset-state", {"asset": "s3://a", "changes": None})
        assert not agent.replica.table.rows.states


@pytest.mark.parametrize("level", [levels.PREVIOUS, levels.NEWEST], ids=["mixed", "upgraded"])
@in_loop
async def test_a_failed_run_that_a_task_has_started_is_a_problem_unless_it_has_waited(
    tmp_path: Path, level: int
) -> None:
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = level

        async def problems() -> list[str]:
            return [one["run"] for one in (await agent.ok("GET", "/api/v1/problems?consistent=true"))["failed_events"]]

        await apply(agent, "poll", api=True)
        await agent.apply("load", MOCK_EXIT_CODE="1")
        task = await running(agent, "poll")
        left, awaited = [(await task.ask("projects/p/jobs/load/runs", {}))[1]["run"] for _ in range(2)]
        await task.ask(f"runs/{awaited['id']}/wait?timeout=30")
        for one in (left, await agent.submit("load")):
            await agent.ended(one["id"])
        assert await problems() == [left["id"]]
        again = await act(agent, await act(agent, left, "retry", latest=True), "retry", latest=True)
        assert await problems() == [again["id"]]
        await agent.ok("POST", "/api/v1/problems/dismiss", {"runs": [again["id"]], "reason": "why"})
        assert await problems() == []
