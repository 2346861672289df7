"""What one user can take of an agent: requests, uploads, streams and waits; and when a token's last request ends."""

from __future__ import annotations

import asyncio
import io
import json
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from agent.api import app as server
from agent.api.access_policy import RateLimiter
from agent.api.server import routing, sse
from agent.store.history.history import History, RunFilter
from tests.api.asking import JOBS, MIB
from tests.api.harness import Prime, in_loop, job_yaml, prime, refusal
from tests.api.tokens import BOOTSTRAP, RUNS, TOKENS, bearer, make, wanted

JOB = {"path": "hello/job.yaml", "yaml": job_yaml(MOCK_DURATION_MS="gate")}


async def limited(agent: Prime, limit: str) -> bool:
    """Whether the agent has counted a request that this limit refused."""
    async with agent.client.get("/metrics", headers=bearer(BOOTSTRAP)) as response:
        (line,) = [one for one in (await response.text()).splitlines() if f'limited_total{{limit="{limit}"}}' in one]
        return float(line.split()[1]) > 0


@in_loop
async def test_p12_strangers_cannot_make_a_load_balancer_take_the_agent_out_of_service(tmp_path: Path) -> None:
    access = replace(wanted(metrics_open=True), requests=RateLimiter(2, 1000.0, lambda: 0.0))
    async with prime(tmp_path, access=access) as agent:
        assert [(await agent.call("GET", RUNS))[0] for _ in range(3)] == [401, 401, 429]
        assert [(await agent.call("GET", "/openapi.json"))[0] for _ in range(3)] == [200, 200, 429]
        for path in ("/healthz", "/readyz"):
            for _ in range(5):
                await agent.ok("GET", path)
        assert await limited(agent, "rate"), "Prometheus is not held up by what others have asked"


@in_loop
async def test_p12_a_user_with_many_streams_or_waits_leaves_room_for_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sse, "FOLLOWERS_MAX", 4)
    monkeypatch.setattr(sse, "WAITING_MAX", 4)
    async with prime(tmp_path, access=wanted()) as agent, AsyncExitStack() as stack:
        many, other = [bearer(await make(agent, name, "user")) for name in ("many", "other")]
        await agent.ok("PUT", "/api/v1/projects/p", {}, headers=many)
        await agent.ok("POST", JOBS, {"specs": [JOB]}, headers=many)
        run = (await agent.ok("POST", "/api/v1/projects/p/jobs/hello/runs", {}, headers=many))["run"]["id"]
        streams = (f"{RUNS}/{run}/events", f"{RUNS}/{run}/instances/container/logs?follow=true")
        for path in streams:
            assert (await stack.enter_async_context(agent.client.get(path, headers=many))).status == 200
        waits = [asyncio.create_task(agent.call("GET", f"{RUNS}/{run}/wait", headers=many)) for _ in range(2)]
        assert agent.client.app is not None
        while len(agent.client.app[sse.WAITING]) < 2:  # noqa: ASYNC110  nothing else says that they have come
            await asyncio.sleep(0)
        for path in (*streams, f"{RUNS}/{run}/wait"):
            assert await agent.refused("GET", path, headers=many) == (429, "too_many_followers")
        for path in streams[:1]:
            assert (await stack.enter_async_context(agent.client.get(path, headers=other))).status == 200
        await agent.ok("GET", f"{RUNS}/{run}/wait?timeout=0.01", headers=other)
        assert await limited(agent, "streams")
        assert await limited(agent, "waits")
        agent.engine.release(await agent.running(run))
        assert [status for status, _answer in await asyncio.gather(*waits)] == [200, 200]


async def half(started: asyncio.Event, rest: asyncio.Event) -> AsyncIterator[bytes]:
    """A large body of which the second half is late."""
    yield b'{"specs": [], "padding": "' + b"x" * 2 * MIB
    started.set()
    await rest.wait()
    yield b'"}'


@in_loop
async def test_p12_slow_uploads_of_one_user_do_not_keep_others_from_uploading(tmp_path: Path) -> None:
    async with prime(tmp_path, access=wanted()) as agent:
        slow, other = [bearer(await make(agent, name, "user")) for name in ("slow", "other")]
        headers, rest = {"Content-Type": "application/json"}, asyncio.Event()
        begun = [asyncio.Event() for _ in range(server.LARGE_BODIES_MAX)]

        async def upload(started: asyncio.Event) -> int:
            async with agent.client.post(JOBS, data=half(started, rest), headers=headers | slow) as response:
                return response.status

        uploads = [asyncio.create_task(upload(one)) for one in begun]
        await asyncio.gather(*(one.wait() for one in begun[:2]))
        large = io.BytesIO(json.dumps({"specs": [], "padding": "x" * 2 * MIB}).encode())
        async with agent.client.post(JOBS, data=large, headers=headers | other) as response:
            assert response.status < 429, await response.text()
        assert not any(one.done() for one in uploads)
        rest.set()
        assert max(await asyncio.gather(*uploads)) < 429


@in_loop
async def test_p12_slow_lists_of_one_user_do_not_keep_others_from_reading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path, access=wanted()) as agent:
        slow, other = [bearer(await make(agent, name, "user")) for name in ("slow", "other")]
        read, reading, rest = History.list, threading.Event(), threading.Event()

        def read_slowly(history: History, wanted: RunFilter, *more: Any) -> Any:
            if wanted.job == "slow":
                reading.set()
                rest.wait(60)
            return read(history, wanted, *more)

        monkeypatch.setattr(History, "list", read_slowly)
        lists = [asyncio.create_task(agent.ok("GET", f"{RUNS}?job=slow", headers=slow)) for _ in range(50)]
        try:
            await asyncio.to_thread(reading.wait, 60)
            for path in (RUNS, f"{RUNS}?job=fast"):
                await agent.ok("GET", path, headers=other)
            assert not any(one.done() for one in lists)
        finally:
            rest.set()
        await asyncio.gather(*lists)


@pytest.mark.parametrize("how", ["deleted", "expired", "replaced"])
@in_loop
async def test_p8_requests_that_last_end_with_the_right_to_make_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    """Whatever they wait for, and also while there is always something to send."""
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    async with prime(tmp_path, access=wanted()) as agent, AsyncExitStack() as stack:
        anna = bearer(await make(agent, "anna", "user"))
        who = anna if how != "replaced" else bearer(BOOTSTRAP)
        await agent.ok("POST", JOBS, {"specs": [JOB]}, headers=anna)
        pipeline = await agent.ok("POST", "/api/v1/projects/p/jobs/hello/pipelines", {}, headers=anna)
        run = pipeline["pipeline"]["runs"][0]["id"]
        await agent.running(run)
        logs = f"{RUNS}/{run}/instances/container/logs?follow=true"
        streams = [
            await stack.enter_async_context(agent.client.get(path, headers=who | {"Accept": accept}))
            for path, accept in ((f"{RUNS}/{run}/events", "*/*"), (logs, "*/*"), (logs, "text/plain"))
        ]
        assert [one.status for one in streams] == [200] * 3
        paths = (f"{RUNS}/{run}/wait", f"/api/v1/pipelines/{pipeline['pipeline']['id']}/wait")
        waits = [asyncio.create_task(agent.refused("GET", path, headers=who)) for path in paths]
        if how == "deleted":
            await agent.ok("DELETE", f"{TOKENS}/anna", headers=bearer(BOOTSTRAP))
        elif how == "replaced":
            await make(agent, "admin", "admin")
        else:
            monkeypatch.setattr(type(agent.service.tokens), "has_expired", lambda _self, name: name == "anna")
        code = {"deleted": "bad_token", "expired": "token_expired", "replaced": "bootstrap_over"}[how]
        assert await asyncio.gather(*waits) == [(401, code)] * 2
        for one in streams:
            with pytest.raises(aiohttp.ClientPayloadError):  # broken off: it did not come to its end
                await one.read()


@in_loop
async def test_p8_a_body_that_comes_after_its_token_was_deleted_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routing, "LATE_BODY_S", 0.0)
    async with prime(tmp_path, access=wanted()) as agent:
        anna, started, rest = bearer(await make(agent, "anna", "user")), asyncio.Event(), asyncio.Event()

        async def late() -> AsyncIterator[bytes]:
            yield b"{"
            started.set()
            await rest.wait()
            yield b"}"

        async def write() -> tuple[int, str]:
            headers = {"Content-Type": "application/json"} | anna
            async with agent.client.put("/api/v1/projects/late", data=late(), headers=headers) as response:
                return await refusal(response)

        writing = asyncio.create_task(write())
        await started.wait()
        await agent.ok("GET", RUNS, headers=anna)
        await agent.ok("DELETE", f"{TOKENS}/anna", headers=bearer(BOOTSTRAP))
        rest.set()
        assert await writing == (401, "bad_token")
        assert "late" not in agent.replica.table.rows.projects
