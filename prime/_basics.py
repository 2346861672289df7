"""The public classes that the modules for values need too."""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` takes longer to import than all of this package
if TYPE_CHECKING:
    from collections.abc import Callable
    from os import PathLike
    from pathlib import Path
    from typing import Any

    from prime._data_report import DataReport

WATCHERS: list[Callable[[File], None]] = []
"""In a task: called with each new `File`."""
TABLES: list[dict[str, Any]] = []
"""In a task: one dict, in which `prime.wrote` collects the output `tables`."""
UPLOADED: set[str] = set()
"""In a task: the real paths of the files that it has uploaded, which are not lost with its folder."""
REPORTS: list[DataReport] = []
"""In a task of a job with `compare_data`: its one report."""


class Fail(Exception):
    """Raise this to fail the task immediately, without retries."""

    __module__ = "prime"


class Skip(Exception):
    """Raise this to skip the task."""

    __module__ = "prime"


class Event:
    """What a watcher's function yields. Each event starts one run, which receives `body` as its `event` argument.

    Args:
        key: identifies the change, such as a message ID. An event that repeats a key starts nothing.
        body: any JSON value.
    """

    __module__ = "prime"

    def __init__(self, key: str, body: Any = None) -> None:
        if not (key and issubclass(type(key), str)):
            raise TypeError(f"key: expected a non-empty string, got {key!r:.100}; use str() or .decode() to convert it")
        self.key = key
        self.body = body

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Event) and (self.key, self.body) == (other.key, other.body)

    def __hash__(self) -> int:
        return hash(self.key)

    def __repr__(self) -> str:
        return f"prime.Event({self.key!r}, {self.body!r})"


class File:
    """A returned file or folder, or the file of a param. Each consumer gets its own copy at `path`."""

    __module__ = "prime"

    def __init__(self, path: str | PathLike[str]) -> None:
        from pathlib import Path

        self.path: Path = Path(path).absolute()
        for watch in WATCHERS:
            watch(self)

    def __fspath__(self) -> str:
        return str(self.path)

    def __repr__(self) -> str:
        return f"prime.File({str(self.path)!r})"
