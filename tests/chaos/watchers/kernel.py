"""What Linux tells prime about the simulated files: inotify, leases, `stat` and their content."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial

from agent.worker import event_files, file_traces
from prime import _file_stalls, _file_writes, _open_files, _same_files
from prime._file_listing import File
from prime._inotify import Notice
from tests.chaos.mutants import Patch
from tests.chaos.watchers import functions
from tests.chaos.watchers.rows.senders import Inbox


class _Inotify:
    """An inotify instance, whose notices arrive at once."""

    def __init__(self, inbox: Inbox | None, handle: Callable[[Notice], None]) -> None:
        self._inbox, self._handle = inbox, handle
        self._watches: dict[str | int, int] = {}  # by folder or inode
        self._masks: dict[int, int] = {}
        if inbox is not None:
            inbox.listeners.append(self._tell)

    def add(self, path: str, mask: int) -> int | None:
        if self._inbox is None or not (path in self._inbox.files or path in self._inbox.folders):
            return None
        target = self._inbox.files[path].inode if path in self._inbox.files else path
        watch = self._watches.setdefault(target, len(self._watches))
        self._masks[watch] = mask
        return watch

    def remove(self, watch: int) -> None:
        self._masks.pop(watch, None)

    def paused(self) -> AbstractContextManager[None]:
        return nullcontext()

    def _tell(self, target: str | int, mask: int, cookie: int, name: str) -> None:
        watch = self._watches.get(target, -1)
        if mask & self._masks.get(watch, 0):
            self._handle(Notice(watch, mask, cookie, name))


def without_files() -> list[Patch]:
    """Return the patches for hosts that can only list the source."""
    return [
        *_inotify(None),
        (_open_files, "has_writer", lambda _path: None),
        (event_files, "look_at", lambda _path: None),
    ]


def with_files(inbox: Inbox) -> list[Patch]:
    """Return the patches for hosts that have an inbox."""

    def look_at(path: str) -> File | None:
        return functions.file_of(inbox.version(path)) if path in inbox.files else None

    def sample_of(path: str) -> str | None:
        return ",".join(inbox.files[path].rows) if path in inbox.files else None

    def ending_of(file: File, size: int, *, may_grow: bool = False) -> bytes | None:
        if file.path not in inbox.files or (inbox.version(file.path).size != file.size and not may_grow):
            return None
        content = inbox.files[file.path]
        return f"{content.inode} {''.join(content.rows)[:size]}".encode()

    return [
        *_inotify(inbox),
        (_open_files, "has_writer", inbox.has_writer),
        (event_files, "look_at", look_at),
        (_same_files, "sample_of", sample_of),
        (_file_stalls, "ending_of", ending_of),
    ]


def _inotify(inbox: Inbox | None) -> list[Patch]:
    return [(module, "Inotify", partial(_Inotify, inbox)) for module in (file_traces, _file_writes, _open_files)]
