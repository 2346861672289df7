"""The API for attempts, on an agent that needs no token (P8). `server/test_scopes.py` tries every route with it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from executors.base import AttemptSpec, Started
from tests.api.harness import CALLBACK_HOST, in_loop, prime
from tests.api.tasks import CONFIG, apply, running


@in_loop
async def test_p8_it_is_only_for_jobs_with_the_key_and_ends_with_the_attempt(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "plain")
        await apply(agent, "asks", api=True)
        plain, task = await running(agent, "plain", config={"api": "true"}), await running(agent, "asks")
        assert "PRIME_API" not in agent.engine.attempts[plain.attempt].spec.environment
        address = agent.engine.attempts[task.attempt].spec.environment["PRIME_API"]
        assert f"{address}/api/v1" == f"http://{CALLBACK_HOST}{task.prefix}"
        assert [(await each.ask("runs"))[0] for each in (plain, task)] == [403, 200]
        agent.engine.release(task.attempt)
        await agent.ended(task.run)
        assert [(await task.ask(*each))[0] for each in [("runs",), ("projects/p/jobs/plain/runs", {})]] == [403, 403]


@in_loop
async def test_p8_the_log_of_an_attempt_does_not_show_its_capability(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        start = agent.engine.start

        def printing(spec: AttemptSpec) -> Started:
            return start(replace(spec, environment={"MOCK_OUTPUT": f"{spec.environment['OPTIMUS_HOST']}\n"}))

        agent.engine.start = printing  # type: ignore[method-assign]
        await apply(agent, "asks", api=True)
        await agent.apply("plain")
        for job in ("asks", "plain"):
            run = await agent.ended((await agent.submit(job))["id"])
            async with agent.client.get(f"/api/v1/runs/{run['id']}/instances/container/logs") as response:
                assert f"http://{CALLBACK_HOST}/***" in await response.text()


@in_loop
async def test_p2_the_runs_of_a_job_share_their_request_keys(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply("hello")
        await apply(agent, "asks", api=True)
        tasks = [await running(agent, "asks") for _ in range(2)]
        first, second = [(await each.ask("projects/p/jobs/hello/runs", {}, "k"))[1]["run"] for each in tasks]
        assert (second["id"], second["requested_by"]) == (first["id"], f"task:asks/{tasks[0].run}")


@in_loop
async def test_p8_a_task_sets_declared_params_and_nothing_that_can_become_code(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        params = {name: {"default": "a"} for name in ("bare", "filed", "quoted", "data")}
        config = {
            **CONFIG,
            "A": "{{ .params.bare }} {{ .params.quoted | shellQuote }} {{ .params.word }}",
            "PRIME_PARAMS": "{{ toJson .params }}",
        }
        params["word"] = {"default": "a", "pattern": "[a-z]+"}
        await apply(agent, "load", config=config, asset="{{ with .params }}{{ .filed }}{{ end }}", params=params)
        await apply(agent, "asks", api=True)
        task, path = await running(agent, "asks"), "projects/p/jobs/load/runs"
        refused: list[tuple[dict[str, Any], int]] = [
            ({"params": {"bare": "x"}}, 403),
            ({"params": {"filed": "x"}}, 403),
            ({"params": {"word": "x y"}}, 422),
            ({"params": {"undeclared": "x"}}, 422),
            ({"config": {"A": "x"}}, 400),
            ({"assets": {"a.txt": ""}}, 400),
            ({"given": {"all": "real"}}, 400),
            ({"window": {"start": "2024-01-01T00:00:00Z", "end": "2024-01-02T00:00:00Z"}}, 400),
        ]
        assert [(sent, (await task.ask(path, sent))[0]) for sent, _status in refused] == refused
        _status, answer = await task.ask(path, {"params": {"quoted": "{{ 1 }}", "data": "x y", "word": "b"}})
        environment = agent.engine.attempts[await agent.running(answer["run"]["id"])].spec.environment
        assert (environment["A"], json.loads(environment["PRIME_PARAMS"])["data"]) == ("a '{{ 1 }}' b", "x y")


@in_loop
async def test_p8_a_test_and_its_tested_project_do_not_reach_each_other(tmp_path: Path) -> None:
    async with prime(tmp_path, tests=True) as agent:
        await apply(agent, "asks", api=True)
        test = (await agent.ok("POST", "/api/v1/tests", {"project": "p"}))["project"]
        await apply(agent, "asks", test, api=True)
        real, tested = await running(agent, "asks"), await running(agent, "asks", test, given={"all": "real"})
        for task, own, other, project in ((real, "p", tested, test), (tested, test, real, "p")):
            assert [run["id"] for run in (await task.ask("runs"))[1]["runs"]] == [task.run]
            assert [(await task.ask(f"runs/{each.run}/outputs"))[0] for each in (task, other)] == [200, 404]
            assert (await task.ask(f"runs?project={project}"))[0] == 403
            assert (await task.ask(f"projects/{project}/jobs/asks/states"))[0] == 403
            assert [(await task.ask(f"projects/{each}/jobs/asks/runs", {}))[0] for each in (own, project)] == [202, 403]


@in_loop
async def test_states_are_found_by_their_scheduled_time_and_have_their_window(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "asks", api=True)
        task = {"name": "container", "executor": "mock", "config": CONFIG, "window": {"preset": "incremental"}}
        await apply(agent, "daily", task=task, schedule={"start_date": "2024-01-01", "interval": "0 2 * * *"})
        asking, path = await running(agent, "asks"), "projects/p/jobs/daily"
        for day in (2, 3):
            report = {"scheduled_at": f"2024-01-0{day}T02:00:00Z", "state": "success"}
            await agent.ok("POST", f"/api/v1/{path}/imported", report)
        for day in (4, 5):
            await asking.ask(f"{path}/runs", {"scheduled_at": f"2024-01-0{day}T02:00:00Z"})
        _status, found = await asking.ask(f"{path}/states?since=2024-01-03T02:00:00Z&until=2024-01-05T02:00:00Z")
        assert sorted((run["window"]["start"], run["origin"], run["by_task"]) for run in found["runs"]) == [
            ("2024-01-02T02:00:00Z", "external", False),
            ("2024-01-03T02:00:00Z", "manual", True),
        ]
