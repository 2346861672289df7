"""Long computations on the event loop, in slices."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Generator, Iterable
from itertools import islice
from typing import Final

from agent.util.clock import loop_clock

SLICE_S: Final = 0.004  # before other work gets its turn

type Steps[T] = Generator[None, None, T]
"""A computation that can be interrupted at each `yield`. The run table may change there."""


async def paced[T](steps: Steps[T]) -> T:
    """Return the result of a computation, and let the event loop work in between."""
    now_s = loop_clock()
    until_s = now_s() + SLICE_S
    try:
        while True:
            next(steps)
            if now_s() > until_s:
                await asyncio.sleep(0)
                until_s = now_s() + SLICE_S
    except StopIteration as end:
        result: T = end.value
        return result


async def in_slices[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items of a long loop, and let the event loop work in between. The run table may change there."""
    now_s = loop_clock()
    until_s = now_s() + SLICE_S
    for item in items:
        yield item
        if now_s() > until_s:
            await asyncio.sleep(0)
            until_s = now_s() + SLICE_S


async def in_batches[T](items: Iterable[T], size: int = 500) -> AsyncIterator[list[T]]:
    """Yield the items in lists of at most `size`, like `in_slices`. Their collection must not change meanwhile."""
    left = iter(items)
    while batch := list(islice(left, size)):
        yield batch
        await asyncio.sleep(0)
