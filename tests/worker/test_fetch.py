"""Images that are fetched before an attempt starts."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from agent.runtable import commands as c
from executors.base import AttemptSpec, Started
from executors.errors import EngineUnreachable, ExecutorError, ImageError
from executors.host import boottime_s
from executors.mock import MockEngine, MockExecutor
from tests.api.harness import Prime, in_loop, prime
from tests.worker.fixtures import ControlledLease, entries, kill, shown, start


class SlowFetch(MockExecutor):
    """An executor whose image is fetched once `fetched` is set. started: the requests for starts."""

    def __init__(self, engine: MockEngine) -> None:
        super().__init__(engine)
        self.fetching, self.fetched = asyncio.Event(), asyncio.Event()
        self.error: ExecutorError | None = None
        self.started: list[AttemptSpec] = []

    async def fetch(self, spec: AttemptSpec) -> None:
        self.fetching.set()
        await self.fetched.wait()
        if self.error is not None:
            raise self.error

    async def start(self, spec: AttemptSpec) -> Started:
        self.started.append(spec)
        return await super().start(spec)


@asynccontextmanager
async def fetching(root: Path) -> AsyncIterator[tuple[Prime, SlowFetch, ControlledLease, Any]]:
    """An agent with a run whose image is being fetched, its executor and its lease."""
    async with prime(root) as agent:
        await kill(agent)
        executor, lease = SlowFetch(agent.engine), ControlledLease()
        start(agent, executor, lease)
        await agent.apply()
        run = await agent.submit()
        await executor.fetching.wait()
        yield agent, executor, lease, run


@in_loop
async def test_an_image_that_takes_longer_than_a_lease_costs_no_attempt(tmp_path: Path) -> None:
    async with fetching(tmp_path) as (agent, executor, lease, run):
        assert await entries(agent) == {}, "nothing has begun yet"
        lease.lease_until_s = boottime_s() - 1
        lease.may_start_now = False
        lease.notify()
        executor.fetched.set()
        assert (await agent.replica.propose(c.PutProject(agent.replica.clock_ms(), "q"))).ok
        assert not executor.started, "no lease now"
        executor.start_window_s = 7200.0
        lease.lease_until_s = until_s = boottime_s() + 3600
        lease.may_start_now = True
        lease.notify()
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
        assert [spec.not_after_s for spec in executor.started] == [until_s]


@in_loop
async def test_what_is_to_stop_while_its_image_is_fetched_never_starts(tmp_path: Path) -> None:
    async with fetching(tmp_path) as (agent, executor, _lease, run):
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel", {})
        assert (await agent.ended(run["id"]))["state"] == "cancelled", "although its image has not come"
        assert not executor.started


@in_loop
async def test_an_image_that_cannot_be_fetched_fails_the_attempt_and_an_engine_that_is_away_is_left_to_the_start(
    tmp_path: Path,
) -> None:
    async with fetching(tmp_path) as (agent, executor, _lease, run):
        executor.error = ImageError("there is none of that name")
        executor.fetched.set()
        assert shown(await agent.ended(run["id"])) == [(1, "failed", "image")]
        executor.error = EngineUnreachable("away")
        again = await agent.submit()
        assert shown(await agent.ended(again["id"])) == [(1, "success", None)]
        assert len(executor.started) == 1
