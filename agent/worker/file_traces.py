"""What happens to local files while tasks run, even if a task archives its file before anyone can look at it again."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from prime import _inotify
from prime._inotify import Inotify, Notice

_ARRIVALS: Final = _inotify.CREATE | _inotify.MOVED_TO
_DEPARTURES: Final = _inotify.DELETE | _inotify.MOVED_FROM


@dataclass(eq=False, slots=True)
class Trace:
    """One file since its task was about to start.

    Attributes:
        file_watch, folder_watch: None if inotify has refused them.
        is_changed: it was written to or replaced, or another file has come and gone under its name.
        has_left: it was moved or deleted, so a file that has its name now is a later delivery.
    """

    name: str
    file_watch: int | None = None
    folder_watch: int | None = None
    is_changed: bool = False
    has_left: bool = False
    _is_away: bool = False
    _has_successor: bool = False

    def note(self, notice: Notice) -> None:
        """Take in a notice of one of its watches."""
        if notice.watch == self.file_watch:
            self.is_changed |= bool(notice.mask & _inotify.MODIFY)
            if notice.mask & _inotify.MOVE_SELF and self._has_successor:  # that was the file itself, coming back
                self._is_away = self._has_successor = False
        elif notice.name != self.name:
            return
        elif notice.mask & _ARRIVALS:
            self.is_changed |= not self._is_away
            self._has_successor = True
        elif notice.mask & _DEPARTURES:
            self.is_changed |= self._is_away
            self.has_left = self._is_away = True
            self._has_successor = False


class FileTraces:
    """The traces of one agent, which share an inotify instance. Its methods block, and any thread can call them."""

    def __init__(self) -> None:
        self._inotify = Inotify(self._note)
        self._traces: dict[int, set[Trace]] = {}  # by watch

    def begin(self, path: str) -> Trace:
        """Start to trace a file."""
        folder, _slash, name = path.rpartition("/")
        trace = Trace(name)
        with self._inotify.paused():
            trace.folder_watch = self._inotify.add(folder or "/", _ARRIVALS | _DEPARTURES)
            trace.file_watch = self._inotify.add(path, _inotify.MODIFY | _inotify.MOVE_SELF)
            for watch in _watches_of(trace):
                self._traces.setdefault(watch, set()).add(trace)
        return trace

    def end(self, trace: Trace) -> None:
        """Bring a trace up to date, and end it."""
        with self._inotify.paused():
            for watch in _watches_of(trace):
                self._traces[watch].remove(trace)
                if not self._traces[watch]:
                    del self._traces[watch]
                    self._inotify.remove(watch)

    def _note(self, notice: Notice) -> None:
        for trace in self._traces.get(notice.watch, ()):
            trace.note(notice)


def _watches_of(trace: Trace) -> set[int]:
    return {watch for watch in (trace.file_watch, trace.folder_watch) if watch is not None}
