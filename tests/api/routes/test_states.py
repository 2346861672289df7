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
from prime._contract import VALUES, WARNINGS_FACT
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import PLANS, Warehouse, day, hook, job, settle, warehouse
from tests.api.tasks import CONFIG, apply, running

pytestmark = pytest.mark.system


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
        await house.apply(poll(hooks=[hook("check", "post"), hook("tidy", "teardown") | {"discards_steps": False}]))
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
async def test_state_that_is_written_as_a_plain_output_is_reported(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        for keys, expected in (
            ({}, ("failed", False)),
            ({"allow": ["unsaved_state"]}, ("success", False)),
        ):
            await house.apply(poll(outputs='{"seen": "x"}', **keys))
            ended = await run(house.agent)
            (save,) = ended["instances"][-1]["attempts"]
            assert (ended["state"], WARNINGS_FACT in save["facts"]) == expected
            assert await seen(house.agent) == ""


@in_loop
async def test_runs_warn_until_their_job_first_saves_its_state(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        for outputs, keys, is_warned in (
            ('{"n": 5}', {}, True),
            ('{"_state": {}, "seen": "x"}', {}, True),
            ('{"n": 5}', {"allow": ["unsaved_state"]}, False),
            ('{"_state": {"seen": ""} }', {}, False),
            ('{"_state": {"seen": "x"} }', {}, False),
            ('{"n": 0}', {}, False),
        ):
            await house.apply(poll(outputs=outputs, **keys))
            ended = await run(house.agent)
            (save,) = ended["instances"][-1]["attempts"]
            assert (ended["state"], WARNINGS_FACT in save["facts"]) == ("success", is_warned), outputs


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


@in_loop
async def test_a_task_sees_the_rows_of_its_own_job_and_the_events_of_its_namespace(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "one", api=True)
        await apply(agent, "other", api=True)
        task, other = await running(agent, "one"), await running(agent, "other")
        _, row = await task.ask("state-rows", {"name": "a/1", "value": [1], "version": 0})
        _, event = await task.ask("state-rows", {"name": "b", "value": "x", "version": 0, "shelf": "events"})
        await task.ask("state-rows", {"name": "b", "value": 2, "version": 0})
        assert row["value"] == [1]
        assert await task.ask("state-rows?prefix=a/") == (200, {"rows": {"a/1": row}})
        assert await other.ask("state-rows") == (200, {"rows": {}})
        assert await other.ask("state-rows?shelf=events&name=b") == (200, {"rows": {"b": event}})
        assert (await task.ask("state-rows", {"name": "a/1", "value": [2], "version": 0}))[0] == 409
        assert (await task.ask("state-rows", {"name": "c", "value": "x" * 2**18, "version": 0}))[0] == 422
        deleted = await task.ask("state-rows", {"name": "a/1", "value": None, "version": row["version"]})
        assert deleted == (200, {"value": None, "version": 0})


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


def reader(name: str, producer: str, **behavior: Any) -> dict[str, Any]:
    """A job that runs after another one, and takes its value."""
    return job(name, producer, schedule={"after": producer}, inputs=[producer], behavior=behavior)


@in_loop
async def test_a_manual_run_of_an_earlier_day_leaves_the_state(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent = house.agent
        await house.apply(poll())
        for number, expected in ((5, "x"), (5, "xx"), (4, "xx"), (6, "xxx")):
            assert (await run(agent, scheduled_at=day(number)))["state"] == "success"
            assert await seen(agent) == expected
        past = await run(agent, window={"start": day(1), "end": day(2)})
        await act(agent, past, "retry", latest=True, only_failed=False)
        assert await seen(agent) == "xxx"
        await agent.ok("PUT", STATE, {"value": {"seen": ""}, "version": 3, "reason": "again"})
        await run(agent, scheduled_at=day(1))
        assert await seen(agent) == "x"


@in_loop
async def test_a_job_without_schedule_and_window_saves_whatever_the_time(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent = house.agent
        await house.apply(poll(version=3, task={"window": None}))
        for number in (5, 4, 3):
            await run(agent, scheduled_at=day(number))
        assert await seen(agent) == "xxx"
        await run(agent, window={"start": day(0), "end": day(1)})
        assert await seen(agent) == "xxx", "a window of its own is a time of data"

        ended = {"start_date": "2024-01-01", "end_date": "2024-01-02", "interval": "0 0 * * *"}
        await house.apply(poll(version=3, task={"window": None}, schedule=ended))
        await run(agent, scheduled_at=day(1))
        assert await seen(agent) == "xxx"


@in_loop
async def test_a_manual_run_saves_only_a_batch_that_is_stored(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        agent = house.agent
        await house.apply(poll(), job("build", "poll", schedule={"after": "poll"}, behavior={}))
        await run(agent)
        await house.apply(reader("store", "poll", needs_ticks="all"))
        accepted = await agent.ok("POST", "/api/v1/projects/p/jobs/poll/runs", {})
        await agent.ended(accepted["run"]["id"])
        assert await seen(agent) == "x"
        assert any(note.startswith("warning: ") and "`writes`" in note for note in accepted["notes"])
        pipeline = await agent.ok("POST", "/api/v1/projects/p/jobs/poll/pipelines", {"scope": "downstream"})
        for one in pipeline["pipeline"]["runs"]:
            await agent.ended(one["id"])
        assert await seen(agent) == "xx"
        await house.apply(poll(writes=["raw.orders"]))
        accepted = await agent.ok("POST", "/api/v1/projects/p/jobs/poll/runs", {})
        await agent.ended(accepted["run"]["id"])
        assert await seen(agent) == "xxx"
        assert any("store" in note and "build" not in note for note in accepted["notes"])


@in_loop
async def test_the_apply_warns_of_a_reader_that_can_miss_batches(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(poll(), reader("clean", "poll", needs_ticks="all"), job("plain"))
        applied = await house.apply(
            reader("store", "clean"), reader("newest", "poll", needs_ticks="latest"), reader("other", "plain")
        )
        assert [one["file"] for one in applied["warnings"] if one["key"] == "inputs"] == ["store/job.yaml"]


@in_loop
async def test_two_steps_move_their_own_bookmarks_and_a_lost_change_is_a_warning(tmp_path: Path) -> None:
    async with with_outputs(tmp_path) as house:
        first, second = (json.dumps({"_state": {"seen": {name: 1}, "other": name}}) for name in "ab")
        await house.apply(poll(outputs=first, hooks=[hook("second", "post", second)]))
        save = (await run(house.agent))["instances"][-1]
        assert (await house.agent.ok("GET", STATE))["value"] == {"seen": {"a": 1, "b": 1}, "other": "b"}
        assert save["state"] == "success"
        assert "other" in save["attempts"][0]["message"]


@pytest.mark.parametrize(("other", "state"), [("a", "success"), ("b", "failed")])
@in_loop
async def test_unordered_steps_that_disagree_on_a_key_fail_the_run(tmp_path: Path, other: str, state: str) -> None:
    async with with_outputs(tmp_path) as house:
        first, second = (json.dumps({"_state": {"other": value}}) for value in ("a", other))
        await house.apply(poll(outputs="{}", hooks=[hook("first", "post", first), hook("second", "post", second)]))
        assert (await run(house.agent))["state"] == state
        assert (await house.agent.ok("GET", STATE))["value"]["other"] == ("a" if state == "success" else 0)


@in_loop
async def test_plan_and_apply_name_stored_state_that_goes_out_of_use(tmp_path: Path) -> None:
    def keys(response: Any) -> list[list[str]]:
        return [one["keys"] for one in response["unused_state"]]

    async with with_outputs(tmp_path) as house:
        agent = house.agent
        await house.apply(poll())
        await run(agent)
        assert keys(await house.apply(poll(description="the same state"))) == []
        changed = poll(state={"seen": "from here", "renamed": 0})
        specs = [{"path": "job.yaml", "yaml": json.dumps(changed)}]
        (plan,) = (await agent.ok("POST", "/api/v1/projects/p/namespaces/n/plan", {"specs": specs}))["jobs"]
        assert keys(plan) == keys(await house.apply(changed)) == [["other"], ["seen"]]
        plan = await agent.ok("POST", "/api/v1/projects/p/dependencies/plan", {"drafts": [], "deleted": ["poll"]})
        deleted = await agent.ok("DELETE", "/api/v1/projects/p/namespaces/n/jobs/poll")
        assert keys(plan) == keys(deleted) == [["other", "seen"]]


@in_loop
async def test_an_old_failure_stays_closed_when_a_function_begins_to_need_each_batch(tmp_path: Path) -> None:
    def store(**behavior: Any) -> dict[str, Any]:
        # With the default `overlap`, tick 2 is skipped if tick 3 is ready before its turn, and then closes nothing.
        function = reader("store", "poll", retry={"count": 0}, max_active_runs=1, **behavior) | {"version": 3}
        function["task"]["config"][VALUES] = "{}"
        del function["task"]["window"]
        return function

    async with warehouse(tmp_path) as house:
        house.down = {"store 1", "store 3"}
        in_order = {"catch_up": True, "max_active_runs": 1}
        await settle(house, job("poll", days=3, behavior=in_order), store(), ticks=6)
        assert await house.wrong() == (1, 0)
        await house.apply(poll(schedule=job("poll", days=3)["schedule"]), store(needs_ticks="all"))
        assert await house.wrong() == (1, 0)
