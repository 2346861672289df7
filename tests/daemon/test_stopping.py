"""Requests to an agent that stops."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import aiohttp

from tests.api.harness import in_loop
from tests.daemon.whole_agent import running

CLIENTS = 8


@in_loop
async def test_no_request_reads_a_store_that_is_closed_already(tmp_path: Path) -> None:
    statuses, served = set[int](), asyncio.Event()

    async def read(url: str) -> None:
        with suppress(aiohttp.ClientConnectionError):  # the agent has stopped
            async with aiohttp.ClientSession() as session:
                while True:
                    async with session.get(url) as response:
                        statuses.add(response.status)
                    served.set()

    async with asyncio.TaskGroup() as clients, running(tmp_path / "agent") as daemon:
        for _ in range(CLIENTS):
            clients.create_task(read(f"{daemon.http}/api/v1/runs"))
        await served.wait()
    assert statuses == {200}
