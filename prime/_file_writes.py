"""The writes to local files, which Linux's inotify also reports after a file has been moved or deleted.

Holding a file open would show them too, but it would keep a deleted file's space in use, make `rm -r` fail on NFS, and
block a script that waits until `fuser` finds nobody.
"""

from __future__ import annotations

from prime._inotify import MODIFY, Inotify, Notice


class Writes:
    """The watched files that have been written to."""

    def __init__(self) -> None:
        self._inotify = Inotify(self._note)
        self._written: set[int] = set()

    def watch(self, path: str) -> int | None:
        """Return the number of a file's watch, which all its names share. None = it cannot be watched."""
        return self._inotify.add(path, MODIFY)

    def forget(self, watch: int) -> None:
        """End a watch."""
        self._inotify.remove(watch)
        with self._inotify.paused():
            self._written.discard(watch)

    def written(self) -> set[int]:
        """Return the watches whose files have been written to."""
        with self._inotify.paused():
            return set(self._written)

    def _note(self, notice: Notice) -> None:
        if notice.mask & MODIFY:
            self._written.add(notice.watch)
