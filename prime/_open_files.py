"""Which local files a writer on this host still has open, and which therefore have not settled.

A lease gives the exact answer, but only to the file's owner. For other users' files, the watcher counts the opens,
writes and closes that inotify reports in their folders.
"""

from __future__ import annotations

import fcntl
import os
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from typing import Final

from prime import _inotify
from prime._file_stalls import STALL_MAX_S
from prime._inotify import Inotify, Notice

FOLDERS_MAX: Final = 2000  # (P12) All programs of a user share as few as 8,192 inotify watches
FILES_MAX: Final = 50_000  # (P12)
_ARRIVALS: Final = _inotify.CREATE | _inotify.MOVED_TO
_CLOSES: Final = _inotify.CLOSE_WRITE | _inotify.CLOSE_NOWRITE
_DEPARTURES: Final = _inotify.DELETE | _inotify.MOVED_FROM
_MASK: Final = _ARRIVALS | _inotify.OPEN | _inotify.MODIFY | _CLOSES | _DEPARTURES | _inotify.EXCL_UNLINK
# ext4, XFS, Btrfs, tmpfs, overlayfs, ZFS and F2FS. NFS and SMB also refuse a lease on a file that nobody has open.
_WITH_LEASES: Final = frozenset({0xEF53, 0x58465342, 0x9123683E, 0x01021994, 0x794C7630, 0x2FC12FC1, 0xF2F52010})
_STATFS_LONGS: Final = 32  # more than `struct statfs` needs. The first is the type of the file system


@dataclass
class _Use:
    """What inotify has reported about a file.

    Attributes:
        opens: how many readers and writers have it open.
        is_written: it was created or written to, and no writer has closed it since.
        was_closed: a writer has closed it, so a later change without an open only sets its time.
        suspect_until_s: until then it counts as open, because its writer's open may have gone unseen.
    """

    opens: int = 0
    is_written: bool = False
    was_closed: bool = False
    suspect_until_s: float = 0.0


class OpenFiles:
    """The writers in the folders of one pattern."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._inotify = Inotify(self._note)
        self._watches: dict[str, int] = {}  # by folder, with the least recently needed first
        self._folders: dict[int, str] = {}  # by watch
        self._uses: dict[tuple[int, str], _Use] = {}  # by watch and name, in the same order
        self._renamed: tuple[int, _Use] | None = None  # with the cookie of its rename

    def watch(self, folder: str) -> None:
        """Watch a folder that is about to be listed, if there is room."""
        with self._inotify.paused():
            if folder in self._watches or len(self._watches) < FOLDERS_MAX:
                self._watch(folder)

    def suspect(self, path: str) -> None:
        """Count a file as open until its writer closes it or must have given up. An earlier attempt has seen it so."""
        with self._inotify.paused():
            if (use := self._use_of(path)) is not None:
                use.suspect_until_s = self._now_s() + STALL_MAX_S

    def is_open(self, path: str) -> bool:
        """Return whether a writer is known to have a file open."""
        if (answer := has_writer(path)) is not None:
            return answer
        with self._inotify.paused():
            use = self._use_of(path) or _Use()
            return (use.is_written and use.opens > 0) or self._now_s() < use.suspect_until_s

    def _use_of(self, path: str) -> _Use | None:
        folder, _slash, name = path.rpartition("/")
        watch = self._watch_first(folder or "/")
        return None if watch is None else self._use(watch, name)

    def _use(self, watch: int, name: str) -> _Use:
        use = self._uses[watch, name] = self._uses.pop((watch, name), _Use())
        if len(self._uses) > FILES_MAX:
            del self._uses[next(iter(self._uses))]
        return use

    def _watch_first(self, folder: str) -> int | None:
        """Watch a folder in which something is happening, if necessary in place of the one that was idle longest."""
        if folder in self._watches:
            self._watches[folder] = self._watches.pop(folder)
        elif self._watch(folder) and len(self._watches) > FOLDERS_MAX:
            idle = self._watches.pop(next(iter(self._watches)))
            self._folders.pop(idle, None)
            self._inotify.remove(idle)
        return self._watches.get(folder)

    def _watch(self, folder: str) -> bool:
        if (watch := self._inotify.add(folder, _MASK)) is None:
            return False
        self._watches[folder] = watch
        self._folders[watch] = folder
        return True

    def _note(self, notice: Notice) -> None:
        if notice.mask & _inotify.OVERFLOW:
            self._doubt_all()
        elif (folder := self._folders.get(notice.watch)) is None:
            return
        elif notice.mask & _inotify.IGNORED:
            del self._folders[notice.watch]
            if self._watches.get(folder) == notice.watch:
                del self._watches[folder]
        elif not notice.mask & _inotify.IS_FOLDER:
            self._note_file(notice)
        elif notice.mask & _ARRIVALS:  # an upload may begin and stall there before the next listing
            self._watch_first(folder)  # more folders will arrive here
            self._watch_first(f"{folder.rstrip('/')}/{notice.name}")

    def _note_file(self, notice: Notice) -> None:
        key = notice.watch, notice.name
        if notice.mask & (_ARRIVALS | _DEPARTURES):
            earlier = self._uses.pop(key, None)
            if notice.mask & _inotify.MOVED_FROM and earlier is not None:
                self._renamed = notice.cookie, earlier
            elif notice.mask & _inotify.MOVED_TO and self._renamed and self._renamed[0] == notice.cookie:
                self._uses[key] = self._renamed[1]
            elif notice.mask & _inotify.CREATE:
                self._use(*key).is_written = True
            return
        use = self._use(*key)
        if notice.mask & _inotify.OPEN:
            use.opens += 1
        elif notice.mask & _CLOSES:
            use.opens = max(0, use.opens - 1)
        elif use.opens:
            use.is_written = True
        elif not use.was_closed:
            use.suspect_until_s = self._now_s() + STALL_MAX_S
        if notice.mask & _inotify.CLOSE_WRITE:
            self._uses[key] = _Use(use.opens, was_closed=True)

    def _doubt_all(self) -> None:
        """Give each open file a deadline, because its close may be among the lost notices."""
        until_s = self._now_s() + STALL_MAX_S
        self._uses = {
            key: _Use(suspect_until_s=use.suspect_until_s or until_s)
            for key, use in self._uses.items()
            if use.suspect_until_s or (use.is_written and use.opens)
        }


def has_writer(path: str) -> bool | None:
    """Return whether any process has a file open for writing, or None if the kernel does not tell this user."""
    if sys.platform != "linux":
        return None
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except OSError:
        return None
    try:
        if not _has_leases(descriptor):
            return None
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # or a writer that opens it now would end this process
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except BlockingIOError:
        return True
    except (ImportError, OSError):
        return None
    finally:
        os.close(descriptor)  # which ends the lease
    return False


def _has_leases(descriptor: int) -> bool:
    ctypes = import_module("ctypes")
    status = (ctypes.c_ulong * _STATFS_LONGS)()
    return bool(ctypes.CDLL(None).fstatfs(descriptor, status) == 0 and status[0] in _WITH_LEASES)
