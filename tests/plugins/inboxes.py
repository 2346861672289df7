"""File watchers whose files or clock are set by the test."""

from __future__ import annotations

from pathlib import Path

from prime._file_events import FileEvents
from prime._file_listing import File
from tests.plugins.shelves import Shelf, watcher_with

MARCH_S = 1_772_323_200  # 2026-03-01


class Inbox:
    """Files and a clock that the test sets."""

    def __init__(self, pattern: str = "s3://drop/*", **options) -> None:
        self.now_s, self.files, self.shelf = float(MARCH_S), dict[str, File](), Shelf()
        self._pattern, self._options = pattern, options
        self.restart()

    def restart(self, epoch: str = "first") -> None:
        self.watcher = watcher_with(self.shelf, epoch)
        outside = {"listing": lambda _pattern, **_options: self.files.values(), "now_s": lambda: self.now_s}
        self.source = FileEvents(self.watcher, self._pattern, **self._options, **outside)

    def put(self, path: str, tag: str = "a", age_s: float = 0) -> None:
        self.files[path] = File(path, 1, self.now_s - age_s, tag, self.now_s - age_s)

    def check(self, after_s: float = 1) -> list[str]:
        self.now_s += after_s
        return [event.body["path"] for event in self.source.check() if event is not None]

    def settle(self, after_s: float = 60) -> list[str]:
        """List the files twice, and return those that the second listing has found settled."""
        assert self.check(0) == []
        return self.check(after_s)

    def warned(self) -> dict[str, str]:
        return {warning.kind: warning.path for warning in self.watcher.warnings}


class RealInbox(Inbox):
    """A real folder, with a clock that the test sets."""

    def __init__(self, folder: Path, pattern: str = "**", **options) -> None:
        self.folder = folder
        super().__init__(f"{folder}/{pattern}", **{"settle_s": 0} | options)

    def restart(self, epoch: str = "first") -> None:
        self.watcher = watcher_with(self.shelf, epoch)
        self.source = FileEvents(self.watcher, self._pattern, **self._options, now_s=lambda: self.now_s)

    def check(self, after_s: float = 1) -> list[str]:
        return [path.removeprefix(f"{self.folder}/") for path in super().check(after_s)]
