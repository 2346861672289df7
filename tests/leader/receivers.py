"""A receiver of notifications on a loopback port, and an agent that delivers to it."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from agent.leader.notify.notifier import Notifier
from tests.api.harness import Prime
from tests.framework.waiting import async_until, set_again

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@dataclass
class Receiver:
    """Keeps what it is sent, by path. answers: of a path, one for each request, the last one for ever."""

    url: str = ""
    got: dict[str, list[tuple[dict[str, str], bytes]]] = field(default_factory=lambda: defaultdict(list))
    times: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    answers: dict[str, list[Handler]] = field(default_factory=dict)
    news: asyncio.Event = field(default_factory=asyncio.Event)

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.got[request.path].append((dict(request.headers), await request.read()))
        self.times[request.path].append(time.monotonic())
        self.news.set()
        answers = self.answers.get(request.path, [])
        handler = answers.pop(0) if len(answers) > 1 else answers[0] if answers else says(200)
        return await handler(request)

    def keys(self, path: str) -> list[str]:
        return [headers["Idempotency-Key"] for headers, _body in self.got[path]]

    async def until(self, condition: Callable[[], object]) -> None:
        await async_until(condition, lambda: set_again(self.news))


def taken(server: Receiver, path: str, count: int) -> bool:
    return len(server.got[path]) >= count


def says(status: int, **headers: str) -> Handler:
    async def answer(_request: web.Request) -> web.StreamResponse:
        return web.Response(status=status, headers={key.replace("_", "-"): value for key, value in headers.items()})

    return answer


async def hangs(_request: web.Request) -> web.StreamResponse:
    await asyncio.Event().wait()
    raise AssertionError


async def breaks(request: web.Request) -> web.StreamResponse:
    assert request.transport is not None
    request.transport.close()
    return web.Response()


@asynccontextmanager
async def receiver() -> AsyncIterator[Receiver]:
    one = Receiver()
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", one.handle)
    runner = web.AppRunner(app, shutdown_timeout=0, handler_cancellation=True)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    one.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    try:
        yield one
    finally:
        await runner.cleanup()


@asynccontextmanager
async def delivering(agent: Prime, **more: Any) -> AsyncIterator[Notifier]:
    context = agent.service.context
    one = Notifier(agent.replica, context.renderer, context.load, cause_of=agent.service.alert_causes.of, **more)
    task = asyncio.create_task(one.run_forever())
    try:
        yield one
    finally:
        task.cancel()
        (ended,) = await asyncio.gather(task, return_exceptions=True)
        assert isinstance(ended, asyncio.CancelledError), ended


def job(name: str, behavior: str, task: str = "", code: str = "0") -> dict[str, str]:
    text = (
        f"version: 2\nname: {name}\nowner: someone\nbehavior:\n{behavior}task:\n  name: container\n  executor: mock\n"
        f"{task}  config: {{IMAGE: none, MOCK_EXIT_CODE: '{code}'}}\n"
    )
    return {"path": f"{name}/job.yaml", "yaml": text}


async def apply(agent: Prime, *specs: dict[str, str]) -> list[str]:
    answer = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": list(specs)})
    return [one["message"] for one in answer["warnings"]]


def hook_to(url: str, on: str = "success") -> str:
    return f"  webhook:\n    - on: {on}\n      endpoints: [{{url: '{url}'}}]\n"


async def secret(agent: Prime, name: str, value: str) -> None:
    await agent.service.catalog.put_secret("p", "", name, value)


async def run(agent: Prime, name: str) -> str:
    run_id: str = (await agent.submit(name))["id"]
    await agent.ended(run_id)
    return run_id


def waiting(agent: Prime) -> int:
    return len(agent.replica.table.rows.events)


async def listed(agent: Prime) -> list[Any]:
    found: list[Any] = (await agent.ok("GET", "/api/v1/events"))["events"]
    return found
