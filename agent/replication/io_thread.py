"""A thread for blocking disk operations, such as those of the log.

It uses a queue and `call_soon_threadsafe`. `run_in_executor` would add a future, a lock and a wake-up to each batch.
That would cost a third of the batches per second (consensus/DESIGN.md#speed).
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Final

_END: Final = None
Work = tuple[Callable[[], Any], Callable[[Any, BaseException | None], None]]


class LogThread:
    """A thread that runs calls one after the other, and passes each result to the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, name: str = "log") -> None:
        """loop: where the results are processed."""
        self._loop = loop
        self._queue: SimpleQueue[Work | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], Any], then: Callable[[Any, BaseException | None], None]) -> None:
        """Call `work` in the thread, then `then(result, error)` on the event loop."""
        self._queue.put((work, then))

    async def run(self, work: Callable[[], Any]) -> Any:
        """Call `work` in the thread and return its result. It runs to its end even if the caller is cancelled.

        Raises what `work` raises.
        """
        future: asyncio.Future[Any] = self._loop.create_future()

        def then(result: Any, error: BaseException | None) -> None:
            if future.done():
                return
            if error is None:
                future.set_result(result)
            else:
                future.set_exception(error)

        self.submit(work, then)
        return await asyncio.shield(future)

    def _run(self) -> None:
        while (item := self._queue.get()) is not _END:
            work, then = item
            result = None
            error = None
            try:
                result = work()
            except BaseException as caught:
                error = caught
            try:
                self._loop.call_soon_threadsafe(then, result, error)
            except RuntimeError:  # the loop is closed: the agent has ended
                return
            del item, work, then, result, error  # frees what may be a whole state, as the next call may come much later

    def close(self) -> None:
        """Finish the queued calls, then end the thread. Blocks."""
        self._queue.put(_END)
        self._thread.join()
