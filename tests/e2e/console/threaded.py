"""An agent of the tests' harness in another thread, because Playwright occupies the event loop of this one."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, contextmanager


@contextmanager
def in_thread[T](context: AbstractAsyncContextManager[T]) -> Iterator[T]:
    """Enter a context in the event loop of a new thread, which runs until the end of this context."""
    ready = Future[T]()
    done = Future[None]()

    async def serve() -> None:
        async with context as found:
            ready.set_result(found)
            await asyncio.wrap_future(done)

    with ThreadPoolExecutor(1) as thread:
        serving = thread.submit(asyncio.run, serve())
        serving.add_done_callback(lambda one: ready.done() or ready.set_exception(one.exception()))
        try:
            yield ready.result()
        finally:
            done.set_result(None)
        serving.result()
