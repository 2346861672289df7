"""Linux's reports about files and folders (inotify), which a thread reads as they arrive."""

from __future__ import annotations

import os
import select
import struct
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Final, NamedTuple

MODIFY: Final = 0x2
CLOSE_WRITE: Final = 0x8
CLOSE_NOWRITE: Final = 0x10
OPEN: Final = 0x20
MOVED_FROM: Final = 0x40
MOVED_TO: Final = 0x80
CREATE: Final = 0x100
DELETE: Final = 0x200
MOVE_SELF: Final = 0x800
OVERFLOW: Final = 0x4000  # notices were lost
IGNORED: Final = 0x8000  # the watch has ended
EXCL_UNLINK: Final = 0x400_0000  # report nothing about deleted files, whose names others may have taken
IS_FOLDER: Final = 0x4000_0000
_HEADER: Final = struct.Struct("iIII")  # watch, mask, cookie, and the length of the name
_READ_BYTES: Final = 2**16


class Notice(NamedTuple):
    """One report. cookie: the same for both halves of a rename. name: "" if it is about the watched path itself."""

    watch: int
    mask: int
    cookie: int
    name: str


class Inotify:
    """An inotify instance, from the first watch until this object is freed. Without inotify, it reports nothing.

    `handle` is a method of its owner. It never runs concurrently with itself or with a `paused` block.
    """

    def __init__(self, handle: Callable[[Notice], None]) -> None:
        self._handle = weakref.WeakMethod(handle)
        self._lock = threading.RLock()
        self._descriptor = -1

    def add(self, path: str, mask: int) -> int | None:
        """Return the number of a path's watch, which all its names share. None = it cannot be watched."""
        with self._lock:
            if self._descriptor < 0 and not self._start():
                return None
        watch: int = self._libc.inotify_add_watch(self._descriptor, os.fsencode(path), mask)
        return watch if watch >= 0 else None

    def remove(self, watch: int) -> None:
        """End a watch, unless it has already ended."""
        self._libc.inotify_rm_watch(self._descriptor, watch)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Handle all notices so far, and no others until the block ends."""
        with self._lock:
            self.read()
            yield

    def _start(self) -> bool:
        with suppress(ImportError, AttributeError, OSError):  # a Python without ctypes, or another system
            self._libc = import_module("ctypes").CDLL(None)
            self._descriptor = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor < 0:
            return False
        freed, alive = os.pipe()
        weakref.finalize(self, os.close, alive)
        arguments = weakref.ref(self), self._descriptor, freed
        threading.Thread(target=_read_until_freed, args=arguments, name="inotify", daemon=True).start()
        return True

    def read(self) -> None:
        """Handle all notices so far."""
        with self._lock, suppress(BlockingIOError):
            handle = self._handle()
            while self._descriptor >= 0:
                for notice in _notices(os.read(self._descriptor, _READ_BYTES)):
                    if handle is not None:
                        handle(notice)


def _read_until_freed(owner: weakref.ref[Inotify], descriptor: int, freed: int) -> None:
    """Keep the kernel's queue empty, because two uploads at once can fill it within seconds."""
    poll = select.poll()
    for one in (descriptor, freed):
        poll.register(one, select.POLLIN)
    while freed not in dict(poll.poll()):
        if (inotify := owner()) is not None:
            inotify.read()
        del inotify
    os.close(descriptor)
    os.close(freed)


def _notices(data: bytes) -> Iterator[Notice]:
    end = 0
    while end < len(data):
        watch, mask, cookie, length = _HEADER.unpack_from(data, end)
        start = end + _HEADER.size
        end = start + length
        yield Notice(watch, mask, cookie, os.fsdecode(data[start:end].rstrip(b"\0")))
