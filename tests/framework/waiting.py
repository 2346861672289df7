"""Waiting until something is so: in a thread, and in an event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from agent.client.client import ClientError

WAIT_S: Final = 90.0  # for what takes a second or ten on a machine that has nothing else to do
PAUSE_MAX_S: Final = 0.3


def pauses(first_s: float) -> Iterator[float]:
    """Yield the pauses between two looks. They grow with the wait, because each look costs an agent a request."""
    begin_s = time.monotonic()
    while True:
        yield max(first_s, min((time.monotonic() - begin_s) / 8, PAUSE_MAX_S))


def until[T](
    look: Callable[[], T | None], what: str = "the condition", timeout_s: float = WAIT_S, *, every_s: float = 0.05
) -> T:
    """The first thing that `look` gives that is neither None nor false. Agents that do not answer are asked again."""
    end_s = time.monotonic() + timeout_s
    last: object = None
    pause_s = pauses(every_s)
    while time.monotonic() < end_s:
        try:
            found = last = look()
        except (ClientError, FileNotFoundError) as error:
            found, last = None, error
        if found:
            return found
        time.sleep(next(pause_s))
    raise AssertionError(f"{what}: not within {timeout_s:g} s; at last {last!r}")


async def async_until(
    condition: Callable[[], object],
    news: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(0.01),
    timeout_s: float | None = WAIT_S,
) -> None:
    """Return once the condition is true. It is looked at again each time that `news` has returned."""
    async with asyncio.timeout(timeout_s):
        while not condition():
            await news()


async def set_again(event: asyncio.Event) -> None:
    """Return when the event is set the next time: `news` for `async_until`."""
    event.clear()
    await event.wait()
