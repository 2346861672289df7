"""The paths on which the import of a jobs file depends. While none changes, its result can be used again.

They include the files and modules that it has looked for in vain. What C code or another process reads is missing.
"""

# ruff: noqa: PTH100, PTH118, PTH120  a large library has thousands of paths

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Any


class Sources:
    """A record of the paths that this process uses from now on. It is also a finder that finds no module."""

    def __init__(self) -> None:
        self._paths: set[str] = set()
        installed = {f"{prefix}/{lib}/" for prefix in (sys.prefix, sys.base_prefix) for lib in ("lib", "lib64")}
        self._own = f"{os.path.dirname(os.path.dirname(__file__))}/"  # a temporary copy of this package
        self._left_out = (*installed, self._own, "/proc/", "/sys/", "/dev/")
        sys.addaudithook(self._at_event)
        sys.meta_path.insert(0, self)
        self._follow_stat()

    def paths(self) -> list[str]:
        """Return the absolute paths. That of a folder ends with a slash if the names in it count."""
        packages = (f"{folder}/" for folder in map(str, sys.path) if folder.endswith("-packages"))  # with versions
        return sorted({*self._paths, *packages})

    def find_spec(self, name: str, path: Iterable[str] | None = None, _target: object = None) -> None:
        """Note the places at which a module can be."""
        searched_folders = sys.path if path is None else path
        for folder in searched_folders:
            if not str(folder).startswith(self._left_out):
                stem = os.path.join(str(folder), name.rpartition(".")[2])
                for end in ("", ".py", "/__init__.py"):
                    self._note(stem + end)

    def _at_event(self, event: str, values: tuple[Any, ...]) -> None:
        if event == "sqlite3.connect" or (event == "open" and not values[2] & os.O_WRONLY):
            self._note(values[0])
        elif event in ("os.listdir", "os.scandir") and sys._getframe(1).f_code.co_name != "_fill_cache":  # noqa: SLF001
            self._note(values[0] or ".", "/")  # `_fill_cache` is Python's search for modules

    def _follow_stat(self) -> None:
        """Note the paths of calls such as `Path.exists`, which have no audit event."""
        real = os.stat

        def stat(path: Any, **more: Any) -> os.stat_result:
            self._note(path)
            return real(path, **more)

        for functions in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
            functions.update([stat] if real in functions else [])
        os.stat = stat

    def _note(self, path: Any, end: str = "") -> None:
        with suppress(TypeError, ValueError, OSError):  # a descriptor, or no valid path
            text = os.path.abspath(os.fsdecode(path))
            if not f"{text}/".startswith(self._left_out) and not self._own.startswith(f"{text}{end}/"):
                self._paths.add(text + end)
