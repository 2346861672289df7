"""The monitor of free space on the data directory's disk.

An agent with a full disk gets no work and transfers the lead. A leader that cannot write its log would stop the whole
cluster from accepting requests, although other disks have space.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.maintenance.python_cache import make_room
from agent.store.data_dir import SEGMENT_BYTES
from agent.worker.start.preparation import ROOM_BYTES

log = logging.getLogger(__name__)

CHECK_S: Final = 2.0
NEEDED_BYTES: Final = SEGMENT_BYTES + ROOM_BYTES  # for the next segment of the log, and to start an attempt
NEEDED_INODES: Final = 48
HYSTERESIS: Final = 4 / 3
"""A full disk counts as usable again only with this multiple of the needed space. It avoids rapid changes."""
Evict = Callable[[Callable[[], bool]], Awaitable[None]]


def shortage(folder: Path, factor: float = 1.0) -> str:
    """Return what a folder's disk lacks for an agent; "" if it has enough. factor: of the need. Raises OSError."""
    disk = os.statvfs(folder)
    if (free := disk.f_bavail * disk.f_frsize) < (needed := round(NEEDED_BYTES * factor)):
        return f"only {free} bytes of disk space are free, and {needed} are required"
    if disk.f_files and disk.f_favail < (needed := round(NEEDED_INODES * factor)):  # some file systems count none
        return f"only {disk.f_favail} inodes are free on the disk, and {needed} are required"
    return ""


class DiskSpaceMonitor:
    """The monitor of one disk's free space.

    Attributes:
        has_space: whether there was enough at the last check.
        evict: deletes data of the disk budget until its argument returns True. It raises OSError.
    """

    def __init__(self, data_dir: Path, python_cache: Path, evict: Evict | None = None) -> None:
        self._data_dir = data_dir
        self._python_cache = python_cache
        self.evict = evict
        self.has_space = True

    async def watch_forever(self, changed: Callable[[], None]) -> None:
        """Check at intervals and call `changed` after a change. Ends when cancelled."""
        while True:
            with suppress(OSError):  # the log reports a failed disk
                self._note(await self._shortage_after_evictions(), changed)
            await asyncio.sleep(CHECK_S)

    async def _shortage_after_evictions(self) -> str:
        lack = await asyncio.to_thread(self._shortage)
        if not lack or self.evict is None:
            return lack
        with suppress(OSError):  # a failed deletion must not hide the shortage
            await self.evict(lambda: not shortage(self._data_dir, HYSTERESIS))
        return await asyncio.to_thread(self._shortage)

    def _shortage(self) -> str:
        """Return what the disk lacks after the cache of Python tasks has made room. Blocks; raises OSError."""
        factor = 1 if self.has_space else HYSTERESIS
        if not shortage(self._data_dir, factor):
            return ""
        with suppress(OSError, RecursionError):  # there is no cache, or a task has spoilt it
            if self._python_cache.stat().st_dev == self._data_dir.stat().st_dev:
                make_room(self._python_cache, lambda: not shortage(self._data_dir, HYSTERESIS))
        return shortage(self._data_dir, factor)

    def _note(self, lack: str, changed: Callable[[], None]) -> None:
        has_space = not lack
        if has_space == self.has_space:
            return
        self.has_space = has_space
        fields = {"directory": str(self._data_dir), **({"why": lack} if lack else {})}
        if has_space:
            log.info("the disk has free space again: this agent accepts work", extra=fields)
        else:
            log.warning(
                "the disk is full: this agent gets no work and does not lead until some space is free", extra=fields
            )
        changed()
