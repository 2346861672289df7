"""The requests of a watcher. The test plays its loop, and the mock engine holds all attempts open."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agent import plugins
from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable import levels
from agent.service.event_room import FAILURES_MAX
from prime._watch import EXIT_CODES, Outcome
from tests.api.harness import AGENT, Prime, in_loop, prime
from tests.api.tasks import CONFIG, Task, apply, running

JOB = "/api/v1/projects/p/jobs/ship"


async def apply_ship(agent: Prime, config: dict[str, str] | None = None, **watch: object) -> Any:
    task = {"name": "container", "executor": "mock", "config": {**CONFIG, "PRIME_VALUES": "{}", **(config or {})}}
    return await apply(
        agent, "ship", task=task, trigger={"watch": {"function": "jobs:orders", "state": {"last": 0}, **watch}}
    )


class Loop:
    def __init__(self, task: Task, begun: Any) -> None:
        self.task = task
        self.begun = begun

    @classmethod
    async def begin(cls, agent: Prime, instance: str = "container") -> Loop:
        await agent.until(lambda: agent.replica.table.rows.triggered["p/ship--watch"].run)
        run_id = agent.replica.table.rows.triggered["p/ship--watch"].run
        attempt = await agent.running(run_id, instance)
        task = Task(agent, run_id, attempt, f"/{agent.worker.attempts[attempt].capability}/api/v1")
        status, begun = await task.ask("watch/begin", {})
        assert status == 200, begun
        return cls(task, begun)

    async def ask(self, what: str, **body: object) -> Any:
        status, answer = await self.task.ask(f"watch/{what}", {"epoch": self.begun["epoch"], **body})
        return answer if status == 200 else answer["code"]

    async def event(self, key: str, body: object = None) -> Any:
        return await self.ask("event", key=key, body=json.dumps(body))

    async def check(self, **report: object) -> Any:
        return await self.ask("check", report=report, asks_room=True)


async def finish(agent: Prime, run_id: str) -> None:
    agent.engine.release(await agent.running(run_id))
    await agent.ended(run_id)


@in_loop
async def test_p2_a_key_has_one_run_whatever_its_text_and_even_when_the_backlog_is_full(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent, backlog=2)
        loop = await Loop.begin(agent)
        long = "é {{ .x }}\n" * 1000
        first, second = await loop.event("a", {"x": 1, "y": 2}), await loop.event(long)
        third = await loop.event("c")
        assert (third["run"], bool(third["blocked"])) == ("", True)
        again = [await loop.event("a", {"y": 2, "x": 1}), await loop.event(long, "other")]
        assert [(one["run"], one["conflict"]) for one in again] == [(first["run"], False), (second["run"], True)]
        await finish(agent, first["run"])
        assert (await loop.event("c"))["run"]


@in_loop
async def test_p2_a_repeated_event_renews_its_key_but_does_not_write_at_every_check(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        loop = await Loop.begin(agent)
        rows = agent.replica.table.rows
        deadlines = []
        for _ in range(3):
            run_id = (await loop.event("a"))["run"]
            deadlines += [request.keep_ms for request in rows.requests.values() if request.run_id == run_id]
        assert deadlines[0] + rows.limits.request_keep_ms // 4 <= deadlines[1] == deadlines[2]


@in_loop
async def test_p12_a_watcher_leaves_half_of_the_cluster_s_room(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        limits = replace(agent.replica.table.rows.limits, runs_max=4)
        await agent.replica.propose(c.SetLimits(agent.replica.clock_ms(), limits))
        loop = await Loop.begin(agent)
        answers = [await loop.event(key) for key in "abc"]
        assert [bool(answer["run"]) for answer in answers] == [True, True, False]
        assert "runs_max" in answers[-1]["blocked"]


@in_loop
async def test_a_job_that_always_fails_gets_no_more_events_until_one_is_dismissed(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent, {"MOCK_EXIT_CODE": "1"})
        loop = await Loop.begin(agent)
        for number in range(FAILURES_MAX):
            assert not (await loop.check())["fail"]
            await finish(agent, run_id := (await loop.event(str(number)))["run"])
        refused = await loop.event("next")
        assert (refused["run"], bool(refused["fail"]), bool((await loop.check())["fail"])) == ("", True, True)
        await agent.ok("POST", "/api/v1/problems/dismiss", {"runs": [run_id], "reason": "a test order"})
        assert (await loop.event("next"))["run"]


@in_loop
async def test_reports_show_in_the_status_and_add_nothing_to_the_log(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        loop = await Loop.begin(agent)
        states = []
        index = agent.replica.applied_index
        for report in ({}, {"checked_s_ago": 3}, {"checked_s_ago": 70, "blocked": "no room", "blocked_s": 60}):
            await loop.check(**report)
            (status,) = (await agent.ok("GET", "/api/v1/projects/p/watchers?job=ship"))["watchers"]
            states.append(status["state"])
        assert (states, status["blocked"]) == (["starting", "watching", "blocked"], "no room")
        assert agent.replica.applied_index == index
        metrics = await (await agent.client.get("/metrics")).text()
        (line,) = (one for one in metrics.splitlines() if one.startswith("prime_watcher_blocked_seconds{"))
        assert float(line.split()[-1]) >= 60


@in_loop
async def test_a_watcher_with_outdated_programs_stops_once_every_agent_is_upgraded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        task = {"name": "python", "executor": "mock", "config": {**CONFIG, "FILE": "jobs.py", "PRIME_VALUES": "{}"}}
        await apply(agent, "ship", task=task, trigger={"watch": {"function": "jobs:orders"}})
        loop = await Loop.begin(agent, "python")
        assert not (await loop.check())["stop"]
        python = plugins.shipped()["python"]
        newer = dataclasses.replace(python, programs=python.programs | {"lib/prime/_new.py": "0" * 64})
        monkeypatch.setitem(plugins.shipped(), "python", newer)
        rows = agent.replica.table.rows
        rows.level = levels.PREVIOUS
        assert not (await loop.check())["stop"]
        rows.level = levels.NEWEST
        with monkeypatch.context() as mixed:
            mixed.setitem(rows.agents, "other", replace(rows.agents[AGENT], id="other", version="1.2.2"))
            assert not (await loop.check())["stop"], "the leader might give the next run the same programs"
        answer = await loop.event("a")
        assert (bool(answer["run"]), "upgraded" in answer["stop"]) == (True, True)


@in_loop
async def test_a_change_or_a_drain_lets_the_call_finish_but_a_reset_ends_it_at_once(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        loop = await Loop.begin(agent)
        await apply_ship(agent)
        assert not (await loop.check())["stop"]
        await agent.replica.propose(c.AgentDraining(agent.replica.clock_ms(), AGENT, on=True))
        assert "drained" in (await loop.check())["stop"]
        await apply_ship(agent, every="5s")
        answer = await loop.event("a")
        assert (bool(answer["run"]), "changed" in answer["stop"]) == (True, True)
        for value in ({}, {"last": 1, "other": 2}):
            assert (await loop.ask("state", version=loop.begun["version"], value=value))["fail"]
        saves = [await loop.ask("state", version=loop.begun["version"], value={"last": 1}) for _repeat in range(2)]
        assert saves[0] == saves[1]
        assert (await agent.ok("GET", f"{JOB}/state"))["value"] == {"last": 1}

        await agent.ok("PUT", f"{JOB}/state", {"value": {}, "version": saves[0]["version"], "reason": "reload"})
        assert (await loop.event("b"))["run"] == ""
        assert (await loop.ask("state", version=saves[0]["version"], value={"last": 2}))["stop"]
        assert (await agent.ok("GET", f"{JOB}/state"))["value"] == {"last": 0}


@in_loop
async def test_a_run_that_stops_before_it_has_recovered_leaves_the_problem_open(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent, {"MOCK_EXIT_CODE": str(EXIT_CODES[Outcome.FAILED])})
        first = await Loop.begin(agent)
        await first.event("a")
        await finish(agent, first.task.run)
        await apply_ship(agent, {"MOCK_EXIT_CODE": str(EXIT_CODES[Outcome.SKIPPED])}, backlog=1)
        rows = agent.replica.table.rows
        await agent.until(lambda: rows.triggered["p/ship--watch"].run != first.task.run)
        second = await Loop.begin(agent)
        await finish(agent, second.task.run)
        assert (first.begun["recovering"], second.begun["recovering"]) == (False, True)
        assert second.begun["blocked"]
        (problem,) = (await agent.ok("GET", "/api/v1/problems"))["failing_jobs"]
        assert (problem["run"], problem["failures"]) == (first.task.run, 1)


@in_loop
async def test_a_job_is_not_renamed_away_from_its_failed_events(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent, {"MOCK_EXIT_CODE": "1"})
        await finish(agent, run_id := (await (await Loop.begin(agent)).event("a"))["run"])
        with pytest.raises(Refusal, match=run_id):
            await agent.service.schedules.rename("p", "ship", "send")
        await agent.ok("POST", "/api/v1/problems/dismiss", {"runs": [run_id], "reason": "a test order"})
        await agent.service.schedules.rename("p", "ship", "send")


@in_loop
async def test_a_failed_event_is_not_replaced_by_a_run_without_that_event(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent, {"MOCK_EXIT_CODE": "1"})
        await finish(agent, run_id := (await (await Loop.begin(agent)).event("a", 17))["run"])
        await apply(agent, "ship")
        retry = f"/api/v1/runs/{run_id}/retry"
        assert await agent.refused("POST", retry, {"latest": True}) == (409, "nothing_to_retry")
        await apply_ship(agent)
        await agent.ok("POST", retry, {"latest": True})


@in_loop
async def test_changing_or_deleting_a_job_shows_the_cursor_that_goes_out_of_use(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        loop = await Loop.begin(agent)
        await loop.ask("state", version=loop.begun["version"], value={"last": 17})
        changed = await apply_ship(agent, state={"last_id": 0})
        deleted = await agent.ok("DELETE", "/api/v1/projects/p/namespaces/n/jobs/ship")
        for answer in (changed, deleted):
            assert [(one["job"], one["keys"]) for one in answer["unused_state"]] == [("ship--watch", ["last"])]


@in_loop
async def test_p8_only_the_open_attempt_of_a_watcher_can_submit(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        await apply(agent, "other", api=True)
        loop = await Loop.begin(agent)
        assert await Loop(await running(agent, "other"), loop.begun).event("a") == "forbidden"
        await finish(agent, loop.task.run)
        assert await loop.event("a") == "forbidden"


@in_loop
async def test_a_watcher_finds_an_earlier_events_run_and_shows_its_warnings(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply_ship(agent)
        loop = await Loop.begin(agent)
        run_id = (await loop.event("a ü"))["run"]
        assert await loop.ask("run", key="a ü") == {"run": run_id}
        assert (await loop.ask("run", key="b"))["run"] == ""
        warnings = [{"kind": "moved", "message": "it moved", "path": "/in/a"}]
        await loop.check(waiting=3, warnings=warnings)
        (status,) = (await agent.ok("GET", "/api/v1/projects/p/watchers"))["watchers"]
        assert (status["waiting"], status["warnings"], status["note"]) == (3, warnings, None)


async def apply_files(agent: Prime, **files: object) -> list[str]:
    """Apply a job with `trigger.files`, and return the keys of its warnings."""
    config = {**CONFIG, "PRIME_VALUES": "{}", "INPUT": "{{ .params.event.path }}"}
    task = {"name": "container", "executor": "mock", "config": config}
    applied = await apply(agent, "ship", task=task, trigger={"files": files})
    return [warning["key"] for warning in applied["warnings"]]


@pytest.mark.parametrize(
    ("folder", "replaced_s_ago", "fails"), [("s3://drop", 60, True), ("s3://drop", 0, False), ("/drop", 60, False)]
)
@in_loop
async def test_a_run_fails_if_its_remote_file_was_replaced_before_it_ended(tmp_path, folder, replaced_s_ago, fails):
    async with prime(tmp_path) as agent:
        await apply_files(agent, pattern=f"{folder}/*.csv")
        loop = await Loop.begin(agent)
        event = {"path": f"{folder}/a.csv", "size": 1, "modified": "2026-03-01T00:00:00Z"}
        run_id = (await loop.event("a", event))["run"]
        assert await loop.ask("replaced", key="a", s_ago=0) == {"pending": True}
        await finish(agent, run_id)
        for key in ("a", "a", "unknown"):
            assert await loop.ask("replaced", key=key, s_ago=replaced_s_ago) == {"pending": False}
        problems = await agent.ok("GET", "/api/v1/problems")
        assert [one["run"] for one in problems["failed_events"]] == [run_id] * fails


@pytest.mark.parametrize(("action", "body"), [("retry", {}), ("retry", {"latest": True}), ("clear", {})])
@in_loop
async def test_the_run_of_a_replaced_remote_file_is_rerun_only_on_request(tmp_path, action, body):
    async with prime(tmp_path) as agent:
        await apply_files(agent, pattern="s3://drop/*.csv")
        loop = await Loop.begin(agent)
        runs = []
        for size, name in enumerate("aab"):
            event = {"path": f"s3://drop/{name}.csv", "size": size, "modified": "2026-03-01T00:00:00Z"}
            runs.append((await loop.event(f"{name}{size}", event))["run"])
            await finish(agent, runs[-1])
        replaced, current, _other = (f"/api/v1/runs/{run_id}/{action}" for run_id in runs)
        body = body | {"only_failed": False}
        assert await agent.refused("POST", replaced, body) == (409, "older_file")
        await agent.ok("POST", current, body)
        await agent.ok("POST", replaced, body | {"older": True})


@in_loop
async def test_a_changed_variable_restarts_the_watcher_and_an_invalid_one_fails_it(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {"variables": {"DATA": "/staging", "OTHER": "a"}})
        await apply_files(agent, pattern="{{ .proj.DATA }}/*.csv")
        loop = await Loop.begin(agent)
        await agent.ok("PUT", "/api/v1/projects/p", {"variables": {"DATA": "/staging", "OTHER": "b"}})
        assert not (await loop.check())["stop"]
        await agent.ok("PUT", "/api/v1/projects/p", {"namespaces": {"n": {"variables": {"DATA": "relative"}}}})
        assert (await loop.check())["stop"]
        (status,) = (await agent.ok("GET", "/api/v1/projects/p/watchers"))["watchers"]
        assert status["source"] == "relative/*.csv"
        await finish(agent, loop.task.run)
        await agent.until(lambda: agent.replica.table.rows.triggered["p/ship--watch"].run != loop.task.run)
        assert (await Loop.begin(agent)).begun["fail"]


@in_loop
async def test_an_apply_warns_only_if_the_new_trigger_can_find_more_files(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        steps = [
            ({"pattern": "/in/**"}, False),
            ({"pattern": "/in/**", "exclude": "done", "since": "2026-03-01", "every": "5s"}, False),
            ({"pattern": "/in/**", "since": "2026-03-01"}, True),
            ({"pattern": "/in/**"}, True),
            ({"pattern": "/mnt/in/**"}, True),
        ]
        for files, warns in steps:
            assert await apply_files(agent, **files) == ["trigger.files"] * warns
