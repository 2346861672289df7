"""The task of the procrastinate worker. BENCH_DATABASE is the URL of its database."""

from __future__ import annotations

import asyncio
import os

from procrastinate import App, PsycopgConnector

app = App(connector=PsycopgConnector(conninfo=os.environ["BENCH_DATABASE"]))


@app.task(name="run_command")
async def run_command(command: str) -> int:
    """Run a command in a shell, as prime does, and return its exit code."""
    process = await asyncio.create_subprocess_exec("/bin/sh", "-c", command)
    return await process.wait()
