"""A whole agent in the event loop of a test."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from agent.config.settings import AgentConfig
from agent.daemon.components import Components
from agent.daemon.main import serve


@asynccontextmanager
async def running(data_dir: Path, archive: str = "", **settings: object) -> AsyncIterator[Components]:
    config = AgentConfig(
        data_dir=data_dir, http="127.0.0.1:0", bind="127.0.0.1:0", executors=("mock",), log_archive=archive, **settings
    )
    started, stop = asyncio.Future[Components](), asyncio.Event()
    async with asyncio.TaskGroup() as group:
        group.create_task(serve(config, started=started.set_result, stop=stop))
        try:
            yield await started
        finally:
            stop.set()
