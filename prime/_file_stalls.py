"""The detection of uploads that paused for longer than `settle`, got a run, and then continued.

A file that is sent again can be larger too, so growth alone proves nothing. A local file must also be the same inode,
and still hold the bytes that it ended with. A remote file is not read, so it must have ended at the end of a block.
A local file that the job has moved or deleted is no longer listed, so the kernel is asked to report writes to it.
"""

from __future__ import annotations

import os
from collections.abc import Container, Iterable, Iterator
from hashlib import blake2b
from typing import Final, NamedTuple

from prime._file_listing import ATOMIC_STORES, File
from prime._file_patterns import Pattern
from prime._file_writes import Writes

STALL_MAX_S: Final = 900  # after `settle`. TCP gives up at about this time, so later growth is a new delivery
RECENT_MAX: Final = 10_000  # files (P12)
FOLLOWED_MAX: Final = 1000  # files (P12). All programs of a user share as few as 8,192 inotify watches
_BLOCK_BYTES: Final = 1024  # SFTP and Azure clients write multiples of this, except at the end of a file
_ENDING_BYTES: Final = 4096


class _Recent(NamedTuple):
    """A version that has a run. ending: see `ending_of`."""

    version: bytes
    file: File
    paused_at_s: float
    ending: bytes | None


class Stall(NamedTuple):
    """An upload that continued. version: that of `partial`, which has had a run."""

    version: bytes
    partial: File
    grown: File


class Stalls:
    """The files that got a run so recently that their uploads may still continue."""

    def __init__(self, pattern: Pattern, settle_s: float) -> None:
        self._is_local = not pattern.protocol
        self._can_stall = settle_s > 0 and pattern.protocol not in ATOMIC_STORES
        self._longest_s = settle_s + STALL_MAX_S
        self._recent: dict[str, _Recent] = {}  # by path

    def note_run(self, version: bytes, file: File, now_s: float) -> None:
        """Remember how a version with a run ends, unless it is old or already known."""
        paused_at_s = min(now_s, file.unchanged_since_s)
        if not self._can_stall or now_s - paused_at_s > self._longest_s:
            return
        if file.path not in self._recent and len(self._recent) < RECENT_MAX:
            ending = ending_of(file, file.size) if self._is_local else None
            self._recent[file.path] = _Recent(version, file, paused_at_s, ending)

    def compare(self, versions: Container[bytes], new: Iterable[File], now_s: float) -> list[Stall]:
        """Return the uploads that have continued since the previous listing. new: its files without a run."""
        changed = [recent for recent in self._recent.values() if recent.version not in versions]
        self._recent = {
            path: recent
            for path, recent in self._recent.items()
            if recent.version in versions and now_s - recent.paused_at_s <= self._longest_s
        }
        return [*self._continued(changed, {file.path: file for file in new}, now_s)]

    def _continued(self, changed: Iterable[_Recent], new: dict[str, File], now_s: float) -> Iterator[Stall]:
        for recent in changed:
            file = _successor(recent.file, new)
            if file and self._continues(recent, file, now_s):
                yield Stall(recent.version, recent.file, file)

    def _continues(self, recent: _Recent, file: File, now_s: float) -> bool:
        pause_s = min(now_s, file.unchanged_since_s) - recent.paused_at_s
        if file.size <= recent.file.size or pause_s > self._longest_s:
            return False
        if not self._is_local:
            return recent.file.size % _BLOCK_BYTES == 0
        return recent.ending is not None and recent.ending == ending_of(file, recent.file.size, may_grow=True)


class _Followed(NamedTuple):
    """A version whose file is followed. watch: see `Writes.watch`."""

    file: File
    until_s: float
    watch: int | None


class Departures:
    """The local files whose uploads may still continue, wherever their job moves them."""

    def __init__(self, pattern: Pattern, settle_s: float) -> None:
        self._can_stall = settle_s > 0 and not pattern.protocol
        self._longest_s = settle_s + STALL_MAX_S
        self._followed: dict[bytes, _Followed] = {}  # by version
        self._writes: Writes | None = None  # only while it is needed, because a user gets 128 of them

    def follow(self, version: bytes, file: File, now_s: float) -> None:
        """Start to notice writes to a version's file, unless it is old or already followed."""
        until_s = min(now_s, file.unchanged_since_s) + self._longest_s
        if not self._can_stall or until_s < now_s:
            return
        if version not in self._followed and len(self._followed) < FOLLOWED_MAX:
            self._writes = self._writes or Writes()
            self._followed[version] = _Followed(file, until_s, self._writes.watch(file.path))

    def compare(self, versions: Container[bytes], new: Iterable[File], now_s: float) -> dict[bytes, File]:
        """Return the versions whose files were written to and are gone. new: a listing's files without a run."""
        if self._writes is None:
            return {}
        written = self._writes.written()
        changed = {
            version: one.file
            for version, one in self._followed.items()
            if one.watch in written and version not in versions
        }
        expired = {version for version, one in self._followed.items() if one.until_s < now_s}
        ended = {self._followed.pop(version).watch for version in {*changed, *expired}}
        for watch in ended - {one.watch for one in self._followed.values()}:
            if watch is not None:
                self._writes.forget(watch)
        if not self._followed:
            self._writes = None
        by_path = {file.path: file for file in new}
        return {version: file for version, file in changed.items() if not _successor(file, by_path)}


def _successor(file: File, new: dict[str, File]) -> File | None:
    """Return the file that has taken another's place. a.csv.uploading may have become a.csv."""
    return new.get(file.path) or new.get(file.path.rpartition(".")[0])


def ending_of(file: File, size: int, *, may_grow: bool = False) -> bytes | None:
    """Return a hash of a local file's inode and of its last bytes before `size`.

    None = it is unreadable, or its size has changed since it was listed, which only `may_grow` allows.
    """
    try:
        with open(file.path, "rb") as stream:  # noqa: PTH123
            stat = os.fstat(stream.fileno())
            if stat.st_size != file.size and not may_grow:
                return None
            stream.seek(max(0, size - _ENDING_BYTES))
            return blake2b(b"%d\0%b" % (stat.st_ino, stream.read(min(size, _ENDING_BYTES))), digest_size=8).digest()
    except OSError:
        return None
