"""Local copies of archived logs."""

from __future__ import annotations

import asyncio
import shutil
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from agent.store.archive import Archive, ArchivedLog
from agent.store.errors import ArchiveAway, ArchiveDamaged, LogsError
from agent.util.ids import AttemptKey
from agent.util.threads import T, Threads

FIND_S: Final = 30.0
FETCH_S: Final = 300.0
THREADS: Final = 4  # for reading
FETCHED_BYTES_MAX: Final = 2 * 1024**3


@dataclass(slots=True)
class _Copy:
    """A copy of archived output on this disk.

    size: its bytes, also while it is being fetched. readers: current readers.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    readers: Counter[str] = field(default_factory=Counter)
    size: int = 0
    path: Path | None = None


class ArchiveCache:
    """Copies of archived output on this disk, kept as long as there is space. They are read like any other log."""

    def __init__(self, archive: Archive | None, root: Path, max_bytes: int = FETCHED_BYTES_MAX) -> None:
        """root: a directory for the copies only. Copies of an earlier process are removed."""
        self._archive = archive
        self._root = root
        self._max_bytes = max_bytes
        self._copies: dict[AttemptKey, _Copy] = {}  # the most recently used one is last
        self._threads = Threads(THREADS, "archive cache")
        shutil.rmtree(root, ignore_errors=True)

    @property
    def configured(self) -> bool:
        """Whether there is an archive."""
        return self._archive is not None

    @asynccontextmanager
    async def opened(self, key: AttemptKey, caller: str = "") -> AsyncIterator[Path | None]:
        """Provide a directory with the attempt's segments during the block. None: the archive does not have it.

        caller: the reader; callers share threads and space. Raises ArchiveAway, ArchiveDamaged.
        """
        if self._archive is None:
            yield None
            return
        copy = self._copies.setdefault(key, _Copy())
        copy.readers[caller] += 1
        try:
            async with copy.lock:
                if copy.path is None or not await asyncio.to_thread(copy.path.exists):  # copies may be deleted
                    copy.path = None
                    copy.size = 0
                    await self._fetch(self._archive, key, copy, caller)
            yield copy.path
        finally:
            copy.readers[caller] -= 1
            copy.readers = +copy.readers
            del self._copies[key]
            if copy.path is not None or copy.readers:
                self._copies[key] = copy

    async def _fetch(self, archive: Archive, key: AttemptKey, copy: _Copy, caller: str) -> None:
        found = await self._within(FIND_S, archive, caller, lambda: archive.find(key))
        if found is None:
            return
        size = found.manifest.size
        if size > self._max_bytes:
            raise ArchiveDamaged(f"{found.path} in the archive reports {size} bytes, which is too large")
        target = self._root / uuid.uuid4().hex
        remove = partial(shutil.rmtree, ignore_errors=True)
        loop = asyncio.get_running_loop()
        removals = [loop.run_in_executor(None, remove, path) for path in self._make_room(size, caller)]
        copy.size = size  # counted from now on, so that simultaneous fetches leave it this space
        try:
            if removals:
                await asyncio.wait(removals)
            work = partial(_fetch_whole, archive, found, target)
            await self._within(FETCH_S, archive, caller, work, partial(remove, target))
        except BaseException:
            copy.size = 0
            raise
        copy.path = target

    async def _within(
        self,
        seconds: float,
        archive: Archive,
        caller: str,
        work: Callable[[], T],
        undo: Callable[[], None] | None = None,
    ) -> T:
        try:
            async with asyncio.timeout(seconds):
                return await self._threads.call(work, caller=caller, undo=undo)
        except TimeoutError as error:
            raise ArchiveAway(f"log archive {archive.url}: no response within {seconds:g} s") from error

    def _make_room(self, size: int, caller: str) -> list[Path]:
        """Forget the least recently used copies and return their paths. Copies with readers are kept.

        It awaits nothing, so no copy can be opened in between. Raises ArchiveAway if the open copies leave too little
        space, or if this caller's copies are larger than the free space (as in `Shares`).
        """
        copies = self._copies.values()
        free = self._max_bytes - sum(copy.size for copy in copies if copy.readers)
        if size > free or sum(copy.size for copy in copies if caller in copy.readers) >= free:
            text = f"the archive cache ({self._max_bytes} bytes) is full of logs that are being read"
            raise ArchiveAway(f"{text}; try again when some are closed")
        idle = {key: copy for key, copy in self._copies.items() if not copy.readers}
        free -= sum(copy.size for copy in idle.values())
        removed = []
        for key, copy in idle.items():
            if free >= size:
                break
            del self._copies[key]
            free += copy.size
            removed.append(copy.path)
        return [path for path in removed if path is not None]


def _fetch_whole(archive: Archive, found: ArchivedLog, target: Path) -> None:
    """Fetch a log completely or not at all, even if the caller has been cancelled."""
    try:
        target.mkdir(mode=0o700, parents=True)  # the users of tasks can pass through the data directory
        archive.fetch(found, target)
    except BaseException as error:
        shutil.rmtree(target, ignore_errors=True)
        if isinstance(error, OSError):
            raise LogsError(f"{target}: {error}; check the disk") from error
        raise
