"""The search for paths in a project's folder. Each folder is listed once, and a wildcard never follows a link."""

from __future__ import annotations

import os
import posixpath
import re
from bisect import bisect_left
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from itertools import takewhile
from pathlib import Path
from typing import Final, NamedTuple

WILDCARD: Final = re.compile(r"[*?[]")


class _Content(NamedTuple):
    """A folder. names: sorted. folders: with the links to folders, which are also in `links`."""

    names: list[str]
    folders: frozenset[str]
    links: frozenset[str]


class ProjectTree:
    """A project's folder as of the first look at each part. Paths are relative to it, and "" is its top."""

    def __init__(self, root: Path, is_excluded: Callable[[str], bool]) -> None:
        """is_excluded: takes an absolute path, which the tree then lacks."""
        self._root = root
        self._is_excluded = is_excluded
        self._contents: dict[str, _Content] = {}
        self._matches: dict[str, list[str]] = {}

    def names(self, folder: str = "") -> list[str]:
        """Return the names in a folder."""
        return self._content(folder).names

    def is_folder(self, path: str) -> bool:
        """Return whether a path that this tree has returned is a folder, or a link to one."""
        above, name = posixpath.split(path)
        return not path or name in self._content(above).folders

    def matches(self, pattern: str) -> list[str]:
        """Return the paths that match a normalised glob pattern. As in a shell, a wildcard skips hidden names."""
        if pattern not in self._matches:
            paths = [""]
            for part in pattern.split("/"):
                folders = filter(self.is_folder, paths)
                paths = self._below(folders) if part == "**" else self._named(folders, part)
            self._matches[pattern] = list(filter(None, paths))
        return self._matches[pattern]

    def files_at(self, path: str) -> Iterator[str]:
        """Yield a file, or all files below a folder."""
        pending = [path]
        for found in pending:  # grows in the loop
            if not self.is_folder(found):
                yield found
                continue
            content = self._content(found)
            pending += (posixpath.join(found, name) for name in content.names if name not in content.links)

    def _named(self, folders: Iterator[str], part: str) -> list[str]:
        start = WILDCARD.split(part)[0]
        found = []
        for folder in folders:
            content = self._content(folder)
            names = (content.names[at] for at in range(bisect_left(content.names, start), len(content.names)))
            if start == part:
                chosen = [part] if next(names, None) == part else []
            else:
                similar = takewhile(lambda name: name.startswith(start), names)
                visible = (name for name in similar if start or not name.startswith("."))
                chosen = [name for name in visible if name not in content.links and fnmatchcase(name, part)]
            found += [posixpath.join(folder, name) for name in chosen]
        return found

    def _below(self, folders: Iterator[str]) -> list[str]:
        """Return some folders, and the visible folders at any depth below them."""
        found = list(folders)
        seen = set(found)
        for folder in found:  # grows in the loop
            content = self._content(folder)
            inner = {posixpath.join(folder, name) for name in content.folders - content.links if name[0] != "."}
            found += sorted(inner - seen)
            seen |= inner
        return found

    def _content(self, folder: str) -> _Content:
        if folder not in self._contents:
            try:
                with os.scandir(self._root / folder) as found:
                    entries = [entry for entry in found if not self._is_excluded(entry.path)]
            except OSError:  # an upload that needs it reports that
                entries = []
            folders = [entry for entry in entries if os.path.isdir(entry.path)]  # noqa: PTH112  never raises
            self._contents[folder] = _Content(
                sorted(entry.name for entry in entries),
                frozenset(entry.name for entry in folders),
                frozenset(entry.name for entry in folders if entry.is_symlink()),
            )
        return self._contents[folder]
