"""The writes to local files, which Linux's inotify also reports after a file has been moved or deleted.

Holding a file open would show them too, but it would keep a deleted file's space in use, make `rm -r` fail on NFS, and
block a script that waits until `fuser` finds nobody. A lease would reveal the writer, but only to the file's owner.
"""

from __future__ import annotations

import os
import struct
import weakref
from contextlib import suppress
from importlib import import_module
from typing import Final

_IN_MODIFY: Final = 0x2
_IN_ONESHOT: Final = 0x8000_0000  # only the first write, so that a busy sender cannot fill the queue
_EVENT: Final = struct.Struct("iIII")  # watch, mask, cookie, and the length of a name, which is 0 for a file's watch
_READ_BYTES: Final = 4096 * _EVENT.size


class Writes:
    """An inotify instance, which is closed with this object. Where there is none to be had, it reports nothing."""

    def __init__(self) -> None:
        self._descriptor = -1
        self._written: set[int] = set()
        with suppress(ImportError, AttributeError, OSError):  # a Python without ctypes, or another system
            self._libc = import_module("ctypes").CDLL(None)
            self._descriptor = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor >= 0:
            weakref.finalize(self, os.close, self._descriptor)

    def watch(self, path: str) -> int | None:
        """Return the number of a file's watch, which all its names share. None = it cannot be watched."""
        if self._descriptor < 0:
            return None
        watch: int = self._libc.inotify_add_watch(self._descriptor, os.fsencode(path), _IN_MODIFY | _IN_ONESHOT)
        return watch if watch >= 0 else None

    def forget(self, watch: int) -> None:
        """End a watch, unless a write or the file's deletion has already ended it."""
        self._libc.inotify_rm_watch(self._descriptor, watch)
        self._written.discard(watch)

    def written(self) -> set[int]:
        """Return the watches whose files have been written to."""
        with suppress(BlockingIOError):
            while self._descriptor >= 0:
                events = _EVENT.iter_unpack(os.read(self._descriptor, _READ_BYTES))
                self._written.update(watch for watch, mask, _cookie, _length in events if mask & _IN_MODIFY)
        return set(self._written)
