"""One thread for a series of blocking calls."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, TypeVar

T = TypeVar("T")


class LastingThread:
    """A thread that runs calls one after the other. It does not prevent the process from ending.

    `Threads` starts a thread for each call. Calls with large buffers need less memory here, because the allocator keeps
    a heap for each thread.
    """

    def __init__(self, name: str) -> None:
        """name: of the thread, for debuggers and dumps. It starts with the first call."""
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._calls: SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = SimpleQueue()

    def submit(self, work: Callable[[], T]) -> Future[T]:
        """Let the work run after all earlier calls."""
        result: Future[T] = Future()
        self._calls.put((work, result))
        if self._thread.ident is None:
            self._thread.start()
        return result

    async def call(self, work: Callable[[], T]) -> T:
        """Return the result of the work, or raise its error. If cancelled, work that has not begun never runs."""
        return await asyncio.wrap_future(self.submit(work))

    def close(self) -> None:
        """Let the thread end after the calls so far."""
        self._calls.put(None)

    def _run(self) -> None:
        while (call := self._calls.get()) is not None:
            _complete(*call)
            del call  # it may hold a large buffer


def _complete[T](work: Callable[[], T], result: Future[T]) -> None:
    if not result.set_running_or_notify_cancel():
        return
    try:
        result.set_result(work())
    except BaseException as error:
        result.set_exception(error)
