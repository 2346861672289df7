"""Reader for the logs of pods. Each log has a thread while it is read. Beyond a limit, the logs take turns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Final

from executors.base import LogLine
from executors.container_common import Reader, ReadPosition
from executors.errors import ExecutorError, Unsettled
from executors.pods.kubernetes_parse import Lines, Pod

if TYPE_CHECKING:
    from executors.pods.kubernetes_client import KubernetesClient, Streaming

LOGS_MAX: Final = 64  # logs read at the same time
TURN_S: Final = 30.0  # how long one log is followed per turn, and how long it may be silent


class PodLogs:
    """The log reader of one executor. For use in one event loop."""

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(LOGS_MAX, thread_name_prefix="kubernetes-logs")
        self._turns = asyncio.Semaphore(LOGS_MAX)
        self._streams: set[Streaming] = set()
        self._closing = False

    async def close(self) -> None:
        """End all reads."""
        self._closing = True
        for stream in list(self._streams):
            await asyncio.to_thread(stream.hang_up)
        await asyncio.to_thread(self._pool.shutdown)

    async def read(
        self, client: KubernetesClient, pod: Pod, position: ReadPosition, *, follow: bool
    ) -> AsyncGenerator[list[LogLine], None]:
        """Read the log once from `position` to its end, in batches. Raises Unsettled if the read ends early."""
        loop = asyncio.get_running_loop()
        lines, reader = Lines(), Reader(position)
        async with self._turns:
            open_log = partial(client.logs, pod, position.filter_ns, TURN_S, follow=follow)
            stream = await loop.run_in_executor(self._pool, open_log)
            self._streams.add(stream)
            turn_ends = loop.time() + TURN_S
            try:
                while chunk := await loop.run_in_executor(self._pool, stream.read):
                    if batch := reader.take(lines.feed(chunk)):
                        yield batch
                    if follow and loop.time() > turn_ends and self._turns.locked():
                        raise Unsettled("other logs have their turn")
                if batch := reader.take(lines.end()):
                    yield batch
            finally:
                self._streams.discard(stream)
                stream.hang_up()  # makes a cancelled read return
                if not self._closing:
                    self._pool.submit(stream.close)
        if lines.refusal:
            raise ExecutorError(lines.refusal)
