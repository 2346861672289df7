"""What any HTTP client, browser or proxy may expect of an agent (RFC 9110, server-sent events)."""

from __future__ import annotations

import asyncio
import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from agent.api.all_routes import ROUTES
from tests.api.asking import JOBS, rest
from tests.api.harness import Prime, in_loop, job_yaml, prime, refusal
from tests.framework.head_requests import body_after_head

PLUGINS = "/api/v1/projects/p/plugins"


@in_loop
async def test_the_head_of_every_read_can_be_asked_for_alone(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_OUTPUT="hello\n", MOCK_DURATION_MS="gate")
        run = (await agent.submit())["id"]
        agent.engine.release(await agent.running(run))
        await agent.ended(run)
        named = {"run": run, "instance": "container", "project": "p", "job": "hello", "namespace": "n"}
        named |= {"agent": agent.context.agent_id, "replay": "r-none", "pipeline": "p-none", "key": "none"}
        named |= {"repair": "r-none", "set": "none", "path": "none.txt"}
        for route in ROUTES:
            if route.method != "GET":
                continue
            path = route.path.format_map(named)
            async with agent.client.get(path) as whole, agent.client.head(path) as head:
                assert (head.status, head.content_type) == (whole.status, whole.content_type), path
            assert await body_after_head(agent.client.make_url(path)) == b"", path


@in_loop
async def test_a_path_says_which_methods_it_has(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        async with agent.client.options(JOBS) as response:
            assert (response.status, response.headers["Allow"]) == (204, "GET,HEAD,POST,OPTIONS")
        async with agent.client.delete(JOBS) as response:
            assert await refusal(response) == (405, "method_not_allowed")
            assert response.headers["Allow"] == "GET,HEAD,POST,OPTIONS"
        assert await agent.refused("OPTIONS", "/nothing") == (404, "not_found")


@pytest.mark.parametrize("coding", ["br", "compress", "gzip, gzip"])
@in_loop
async def test_a_body_that_is_packed_in_an_unknown_way_is_refused_with_the_ways_that_are_known(
    tmp_path: Path, coding: str
) -> None:
    async with prime(tmp_path) as agent:
        headers = {"Content-Type": "application/json", "Content-Encoding": coding}
        async with agent.client.post(PLUGINS, data=b'{"plugins": []}', headers=headers) as response:
            assert await refusal(response) == (415, "content_encoding")
            assert response.headers["Accept-Encoding"] == "gzip, deflate"
        await agent.ok("PUT", "/api/v1/projects/p", {})
        for known, data in (("identity", b"{}"), ("gzip", gzip.compress(b"{}"))):
            headers["Content-Encoding"] = known
            async with agent.client.put("/api/v1/projects/p", data=data, headers=headers) as response:
                assert response.status == 200


@in_loop
async def test_metrics_name_the_format_that_they_have(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent, agent.client.get("/metrics") as response:
        assert response.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"


async def listened(agent: Prime, path: str) -> tuple[list[tuple[str, str, Any]], int]:
    """What an EventSource gets: it asks again after each end of a stream, until the answer is no stream.

    Returns the events, and how many streams there were.
    """
    found: list[tuple[str, str, Any]] = []
    last, streams = "", 0
    while True:
        headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last} if last else {})}
        async with agent.client.get(path, headers=headers) as response:
            if response.status == 204:
                return found, streams
            assert (response.status, response.content_type) == (200, "text/event-stream")
            assert response.headers["X-Accel-Buffering"] == "no"
            for event in await rest(response):
                found.append(event)
                last = event[1] or last
        streams += 1


@in_loop
async def test_an_event_source_gets_each_end_once_and_then_asks_no_more(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_OUTPUT="hello\n")
        run = (await agent.ended((await agent.submit())["id"]))["id"]
        logs = f"/api/v1/runs/{run}/instances/container/logs"
        for path in (f"/api/v1/runs/{run}/events", logs, f"{logs}?follow=true", f"{logs}?attempt=1&follow=true"):
            events, streams = await listened(agent, path)
            assert [name for name, _id, _data in events][1:] == ["end"], path
            assert streams == 1, path
        await agent.ok("POST", f"/api/v1/runs/{run}/clear")
        await agent.ended(run)
        for path, ends in ((f"/api/v1/runs/{run}/events", 1), (f"{logs}?attempt=1", 1), (logs, 1)):
            events, _streams = await listened(agent, path)
            assert [name for name, _id, _data in events].count("end") == ends
        headers = {"Accept": "text/event-stream", "Last-Event-ID": "1.end"}
        async with agent.client.get(logs, headers=headers) as response:  # it had the first attempt: here is the next
            assert [(name, id_[:2]) for name, id_, _data in await rest(response)] == [("line", "2."), ("end", "2.")]


@in_loop
async def test_an_event_source_follows_an_instance_from_one_attempt_to_the_next(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        yaml = job_yaml(MOCK_OUTPUT="hello\n", MOCK_EXIT_CODE="1", MOCK_DURATION_MS="gate")
        spec = {"path": "hello/job.yaml", "yaml": f"{yaml}behavior: {{retry: {{count: 1, delay: 10ms}}}}\n"}
        await agent.ok("POST", JOBS, {"specs": [spec]})
        run = (await agent.submit())["id"]
        path = f"/api/v1/runs/{run}/instances/container/logs?follow=true"
        listening = asyncio.create_task(listened(agent, path))
        first = await agent.running(run)
        agent.engine.release(first)
        while (second := await agent.running(run)) == first:  # noqa: ASYNC110
            await asyncio.sleep(0)
        agent.engine.release(second)
        events, streams = await listening
        assert [(name, json.loads(json.dumps(data)).get("attempt")) for name, _id, data in events] == [
            ("line", None), ("end", 1), ("line", None), ("end", 2)
        ]  # fmt: skip
        assert streams == 2


@in_loop
async def test_a_request_that_comes_while_the_agent_stops_can_be_repeated_elsewhere(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        await agent.service.context.renderer.close()
        assert await agent.refused("POST", "/api/v1/projects/p/jobs/hello/runs") == (503, "agent_stopped")
