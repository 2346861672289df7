"""Http gates on an agent: asked at once, with secrets that nobody is told, and not where they must not look."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from agent import outbound_http
from agent.jobspec.render.http_dependency import HttpRequest
from agent.leader import due_requests, http_sensors
from agent.leader.http_sensors import get
from agent.service.submit import gates as gating
from tests.api.harness import Prime, in_loop, prime
from tests.framework import certificates
from tests.framework.blobs import stored
from tests.leader.addresses import closed_port, reserve

JOB = """
version: 2
name: gated
owner: o
task: {{name: container, executor: mock, config: {{IMAGE: none}}}}
dependencies:
  - http:
      name: ready
      url: {url}
      headers: {{X-Token: "{{{{ .secret.TOKEN }}}}"}}
      params: {{at: "{{{{ .EXECUTION_TIME }}}}"}}
"""
SECRET = "s3cr3t-value"
HANGS = 0  # no answer at all


class Upstream:
    """What is asked: says `statuses` one after another, the last for ever."""

    def __init__(self, *statuses: int) -> None:
        self.statuses = list(statuses)
        self.asked: list[web.Request] = []
        self.reason: str | None = None
        self.was_asked = asyncio.Event()

    async def answer(self, request: web.Request) -> web.Response:
        self.asked.append(request)
        self.was_asked.set()
        status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
        if status == HANGS:
            await asyncio.Event().wait()
        headers = {"Location": "/elsewhere"} if status == 302 else {}
        return web.Response(status=status, reason=self.reason, headers=headers, text=SECRET)


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """Polls follow each other at once, and a request that hangs outlasts its test."""
    monkeypatch.setattr(outbound_http, "TIMEOUT_S", 600.0)
    monkeypatch.setattr(gating, "POKE_MS_MIN", 20)


@asynccontextmanager
async def serving(upstream: Upstream) -> AsyncIterator[str]:
    app = web.Application()
    app.router.add_get("/{any:.*}", upstream.answer)
    async with TestServer(app, handler_cancellation=True) as server:
        yield str(server.make_url("/ready"))


@asynccontextmanager
async def gated(root: Path, url: str) -> AsyncIterator[Prime]:
    """An agent that asks, with a job that depends on `url`."""
    async with prime(root) as agent:
        agent.start("http gates")
        config = {"config": {"dependency.poke_interval": "20ms"}}
        await agent.ok("PUT", "/api/v1/projects/p", config)
        await agent.ok("PUT", "/api/v1/projects/p/secrets/TOKEN", {"value": SECRET})
        spec = {"path": "gated/job.yaml", "yaml": JOB.format(url=url)}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        yield agent


async def submitted(agent: Prime) -> Any:
    return await agent.submit("gated", {"check_dependencies": True})


@in_loop
async def test_a_dependency_is_asked_until_it_is_met_and_nothing_of_its_secrets_is_kept_p11(tmp_path: Path) -> None:
    upstream = Upstream(503, 503, 200)
    async with serving(upstream) as url, gated(tmp_path, url) as agent:
        run = await submitted(agent)
        assert (run["state"], run["deadline_at"], run["gates"][0]["state"]) == ("queued", None, "waiting")
        ended = await agent.ended(run["id"])
        assert ended["state"] == "success"
        assert [one.headers["X-Token"] for one in upstream.asked] == [SECRET] * 3
        assert all(datetime.fromisoformat(one.query["at"]) for one in upstream.asked)
        explained = await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain")
        assert "200 OK" in explained["gates"][0]["why"]
        assert SECRET not in str(explained)
        assert SECRET.encode() not in agent.replica.table.dump()
        assert not any(SECRET.encode() in data for data in stored(tmp_path / "blobs").values())


@in_loop
async def test_a_dependency_that_hangs_delays_no_other(tmp_path: Path) -> None:
    hanging, upstream = Upstream(HANGS), Upstream(*[503] * 5, 200)
    async with serving(hanging) as bad, serving(upstream) as url, gated(tmp_path, bad) as agent:
        run = await submitted(agent)
        await hanging.was_asked.wait()
        spec = {"path": "good/job.yaml", "yaml": JOB.format(url=url).replace("name: gated", "name: good")}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        good = await agent.submit("good", {"check_dependencies": True})
        assert (await agent.ended(good["id"]))["state"] == "success"
        assert (len(upstream.asked), len(hanging.asked)) == (6, 1)
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")


@in_loop
async def test_more_dependencies_that_hang_than_there_are_places_delay_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once they are known to be slow, they get half of the places."""
    monkeypatch.setattr(due_requests, "CONCURRENT_MAX", 4)
    monkeypatch.setattr(http_sensors, "SLOW_S", 0)
    hanging, upstream = Upstream(*[503] * 6, HANGS), Upstream(200)
    async with serving(hanging) as bad, serving(upstream) as url, gated(tmp_path, bad) as agent:
        for _ in range(6):
            await submitted(agent)
        while len(hanging.asked) < 6 + 2:
            hanging.was_asked.clear()
            await hanging.was_asked.wait()
        spec = {"path": "good/job.yaml", "yaml": JOB.format(url=url).replace("name: gated", "name: good")}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [spec]})
        good = await agent.submit("good", {"check_dependencies": True})
        assert (await agent.ended(good["id"]))["state"] == "success"
        assert len(hanging.asked) == 6 + 2


@in_loop
async def test_the_reason_that_a_server_gives_is_not_kept_since_it_may_repeat_the_request(tmp_path: Path) -> None:
    upstream = Upstream(503)
    upstream.reason = f"no {SECRET}"
    async with serving(upstream) as url, gated(tmp_path, url) as agent:
        run = await submitted(agent)
        for status, answer in ((503, "503 Service Unavailable"), (599, "599")):
            upstream.statuses = [status]
            await agent.until(lambda answer=answer: _message(agent, run["id"]) == answer)
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")


@in_loop
async def test_a_run_without_check_dependencies_begins_at_once(tmp_path: Path) -> None:
    upstream = Upstream(503)
    async with serving(upstream) as url, gated(tmp_path, url) as agent:
        run = await agent.submit("gated")
        assert (await agent.ended(run["id"]))["state"] == "success"
        assert upstream.asked == []


@in_loop
async def test_a_redirection_is_not_followed(tmp_path: Path) -> None:
    upstream = Upstream(302)
    async with serving(upstream) as url, gated(tmp_path, url) as agent:
        run = await submitted(agent)
        await agent.until(lambda: _asked(agent, run["id"]) > 1)
        assert {one.path for one in upstream.asked} == {"/ready"}
        why = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["gates"][0]["why"]
        assert "302 Found" in why
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")
        assert (await agent.ended(run["id"]))["state"] == "cancelled"


@in_loop
async def test_an_error_that_nobody_foresaw_is_told_and_does_not_end_whoever_leads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_arguments: object) -> None:
        raise ZeroDivisionError

    async with serving(Upstream(200)) as url, gated(tmp_path, url) as agent:
        with monkeypatch.context() as now:
            now.setattr(type(agent.service.context.renderer), "request", broken)
            run = await submitted(agent)
            await agent.until(lambda: _asked(agent, run["id"]) > 1)
        assert (await agent.ended(run["id"]))["state"] == "success"


@in_loop
async def test_a_dependency_that_cannot_be_rendered_any_more_says_so_without_the_secret(tmp_path: Path) -> None:
    async with serving(Upstream(200)) as url, gated(tmp_path, url) as agent:
        await agent.ok("PUT", "/api/v1/projects/p/secrets/TOKEN", {"value": "two\nlines"})
        run = await submitted(agent)
        await agent.until(lambda: _asked(agent, run["id"]) > 0)
        why = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["gates"][0]["why"]
        assert "ValueError" in why
        await agent.ok("DELETE", "/api/v1/projects/p/secrets/TOKEN")
        seen = _asked(agent, run["id"])
        await agent.until(lambda: _asked(agent, run["id"]) > seen + 1)
        why = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["gates"][0]["why"]
        assert "dependencies[0].http.headers.X-Token" in why


def _message(agent: Prime, run_id: str) -> str:
    run = agent.replica.run(run_id)
    assert run is not None
    return run.gates[0].message


def _asked(agent: Prime, run_id: str) -> int:
    run = agent.replica.run(run_id)
    assert run is not None
    return run.gates[0].asked


@in_loop
async def test_a_request_that_fails_says_why_without_the_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*certificates.make(tmp_path))
    strange = TestServer(web.Application())
    await strange.start_server(ssl=tls)
    upstream, reasons = Upstream(200), []
    with closed_port() as closed:
        async with outbound_http.session(1) as session, strange, serving(upstream) as url:

            async def fail(url: str) -> str:
                met, reason = await get(session, HttpRequest(url, {}, {}))
                assert not met
                assert "t0p" not in reason
                reasons.append(reason)
                return reason

            assert "Connection refused" in await fail(f"{closed}/t0p")
            assert "certificate" in await fail(str(strange.make_url("/t0p")))
            await fail("http://")
            reserve(monkeypatch)
            await fail(f"{url}/t0p")
            await fail(f"{url}/t0p".replace("127.0.0.1", "0x7f000001"))  # the same address, by another name
    assert upstream.asked == []
    assert len(set(reasons[:4])) == 4
