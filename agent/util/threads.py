"""A bounded thread pool for blocking calls."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from agent.util.shares import Shares

T = TypeVar("T")


class Threads:
    """A limited number of threads for calls. They do not prevent the process from ending."""

    def __init__(self, count: int, name: str) -> None:
        """name: of the threads, for debuggers and dumps."""
        self._name = name
        self._free = Shares(count)

    async def call(self, work: Callable[[], T], *, caller: str = "", undo: Callable[[], None] | None = None) -> T:
        """Return the result of `work`, or raise its error. If cancelled, the thread ends by itself.

        Args:
            work: the blocking call.
            caller: name of the caller; callers share the threads.
            undo: called in a thread if the work succeeds after the cancellation.
        """
        await self._free.wait(caller)
        loop = asyncio.get_running_loop()
        result: asyncio.Future[T] = loop.create_future()

        def done(value: Any, error: BaseException | None) -> None:
            self._free.give_back(caller)
            if result.done():
                if error is None and undo is not None:
                    threading.Thread(target=undo, name=self._name, daemon=True).start()
                return
            if error is not None:
                result.set_exception(error)
            else:
                result.set_result(value)

        def run() -> None:
            value = None
            failed = None
            try:
                value = work()
            except BaseException as error:
                failed = error
            with suppress(RuntimeError):  # the loop is closed: the agent has ended
                loop.call_soon_threadsafe(done, value, failed)

        threading.Thread(target=run, name=self._name, daemon=True).start()
        return await result
