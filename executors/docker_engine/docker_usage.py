"""The peak memory and CPU time of a container. They are sampled, because an engine forgets both when it exits."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from executors.base import Outcome, Usage
from executors.errors import ExecutorError
from executors.local.free_memory import held_bytes
from executors.local.usage_meter import sample_pause_s


async def with_usage(end: Awaitable[Outcome], stats: Callable[[], Awaitable[dict[str, Any]]]) -> Outcome:
    """Await a container's end, and add its usage to the outcome. stats: returns the engine's current counters."""
    usage = None

    async def sample_forever() -> None:
        nonlocal usage
        begun_s = time.monotonic()
        peak_bytes: int | None = None
        while True:
            await asyncio.sleep(sample_pause_s(time.monotonic() - begun_s))
            with suppress(ExecutorError, KeyError):  # the engine is away or lacks counters, or the container has exited
                sample = await stats()
                if (memory_bytes := _memory_bytes(sample)) is not None:
                    peak_bytes = max(peak_bytes or 0, memory_bytes)
                if cpu_ns := sample["cpu_stats"]["cpu_usage"]["total_usage"]:
                    usage = Usage(cpu_ns // 10**6, "sampled", peak_bytes, None if peak_bytes is None else "sampled")

    sampling = asyncio.create_task(sample_forever())
    try:
        return replace(await end, usage=usage)
    finally:
        sampling.cancel()
        await asyncio.wait({sampling})


def _memory_bytes(sample: dict[str, Any]) -> int | None:
    """Return the memory that a container holds. None: unknown, as with Podman, whose only total includes the cache."""
    try:
        return held_bytes(sample["memory_stats"].get("stats") or {})
    except KeyError:
        return None
