"""An event loop on virtual time, for clusters in one process. Waiting takes no time, and a stall takes none either.

Threads and files are real. The time stands still while a thread works for the loop, and jumps to the next timer when
nothing else is left to do. The loop does not wait for sockets or other processes.
"""

from __future__ import annotations

import asyncio
import functools
import selectors
import threading
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, Final
from unittest.mock import patch

from agent.replication.io_thread import LogThread

TURN_S: Final = 0.0001  # of each turn of the loop, so that a task which never waits does not stop the time
TEST_S: Final = 150.0


class _Selector(selectors.DefaultSelector):
    """The place where the loop would sleep.

    working: the number of unfinished calls, by their `LogThread`'s thread or None. held: the threads at a `Gate`.
    """

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0
        self.working: Counter[threading.Thread | None] = Counter()
        self.held: set[threading.Thread] = set()

    def select(self, timeout=None):
        busy = (thread for thread, count in self.working.items() if count and thread not in self.held)
        if timeout is None or any(thread is None or thread.is_alive() for thread in busy):
            return super().select(0 if timeout == 0 else None)
        events = super().select(0)
        self.now_s += TURN_S if events else max(timeout, TURN_S)
        return events


class VirtualLoop(asyncio.SelectorEventLoop):
    """See the module."""

    def __init__(self) -> None:
        self.clock = _Selector()
        super().__init__(self.clock)

    def time(self):
        return self.clock.now_s

    def run_in_executor(self, executor, func, *args):
        future = super().run_in_executor(executor, func, *args)
        self.clock.working[None] += 1
        future.add_done_callback(lambda _future: self.clock.working.subtract([None]))
        return future

    async def shutdown_default_executor(self, *_timeout):
        await super().shutdown_default_executor()  # a time limit would pass at once


class Gate:
    """Holds a `LogThread` until it is opened. The time goes on meanwhile."""

    def __init__(self) -> None:
        self._loop: Any = asyncio.get_running_loop()
        self._open = threading.Event()
        self.reached = asyncio.Event()

    def hold(self) -> None:
        """Wait in the calling thread."""
        self._loop.call_soon_threadsafe(self._arrived, threading.current_thread())
        self._open.wait()

    def _arrived(self, thread: threading.Thread) -> None:
        if not self._open.is_set():
            self._loop.clock.held.add(thread)
        self.reached.set()

    def open(self) -> None:
        self._loop.clock.held.clear()
        self._open.set()


def in_virtual_time(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run a coroutine test in a `VirtualLoop`, for at most `TEST_S` of its time."""
    submit = LogThread.submit

    def counted(thread: Any, work: Callable[[], Any], then: Callable[..., None]) -> None:
        def done(*outcome: object) -> None:
            working[thread._thread] -= 1
            then(*outcome)

        working = thread._loop.clock.working
        working[thread._thread] += 1
        submit(thread, work, done)

    @functools.wraps(test)
    def run(*args: object, **kwargs: object) -> None:
        async def bounded() -> None:
            async with asyncio.timeout(TEST_S):
                await test(*args, **kwargs)

        with patch.object(LogThread, "submit", counted), asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.run(bounded())

    return run
