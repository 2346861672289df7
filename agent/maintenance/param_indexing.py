"""The loop that keeps the param index up to date, in batches and off the path of runs."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

from agent.maintenance.disk_space import shortage
from agent.store.params.index import ParamIndex
from agent.util.clock import loop_time

log: Final = logging.getLogger(__name__)

EVERY_S: Final = 10.0
FAILED_S: Final = 60.0  # the pause after an error
RETRY_MIN_S: Final = 60.0  # before missing bundles are looked for again; it doubles while some stay missing
RETRY_MAX_S: Final = 3600.0
ROOM_FACTOR: Final = 4  # the index grows only while the disk has this multiple of the free space that an agent needs


class ParamIndexer:
    """The owner of an agent's param index. has_space: returns False while the agent's disk is full."""

    def __init__(self, index: ParamIndex, data_dir: Path, has_space: Callable[[], bool]) -> None:
        self._index = index
        self._data_dir = data_dir
        self._has_space = has_space
        self._retry_s = RETRY_MIN_S
        self._retry_at_s = 0.0

    async def run_forever(self) -> None:
        """Update the index at intervals. Searches stay correct after a failure, so it is only logged."""
        try:
            while True:
                await asyncio.sleep(EVERY_S)
                try:
                    await self.update()
                except Exception as error:  # a damaged file can return values of any type, and must not stop the agent
                    log.warning("cannot update the param index; searches may be slow", extra={"error": repr(error)})
                    await asyncio.to_thread(self._index.close)  # the next step verifies it
                    await asyncio.sleep(FAILED_S)
        finally:
            await asyncio.to_thread(self._index.close)

    async def update(self) -> None:
        """Bring the index up to date, or delete it if the disk is full. Raises StoreError, OSError."""
        if not self._has_space():
            await asyncio.to_thread(self._index.discard)
            return
        self._retry_missing_bundles()
        has_more = self._index.has_work
        while has_more:
            began_s = loop_time()
            has_more = await asyncio.to_thread(self._step)
            if has_more:
                await asyncio.sleep(loop_time() - began_s)  # leave half of the interpreter's time to the agent

    def _step(self) -> bool:
        """Take a step if the disk has room, and return whether another one should follow now."""
        return not shortage(self._data_dir, ROOM_FACTOR) and self._index.step()

    def _retry_missing_bundles(self) -> None:
        if not self._index.lacks_bundles:
            self._retry_s = RETRY_MIN_S
        elif loop_time() >= self._retry_at_s:
            self._retry_at_s = loop_time() + self._retry_s
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
            self._index.review()
