"""The files and folders that neither a save nor an upload stores, although they lie in a kept folder."""

from __future__ import annotations

import os
from collections.abc import Collection

from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.keep import VENV, overlaps
from prime._left_files import is_scratch_name, is_sqlite_scratch


def is_scratch(path: str, on_disk: str, dir_fd: int | None = None) -> bool:
    """Return whether a path in a task's folder holds no data. on_disk: where it is now, relative to `dir_fd`."""
    folder, _, name = path.rpartition("/")
    return is_scratch_name(name, is_at_top=not folder) or is_sqlite_scratch(on_disk, dir_fd)


def is_installed(path: str, entries: Collection[str], on_disk: str, dir_fd: int | None = None) -> bool:
    """Return whether a folder has packages that the next run must install again. entries: those of `keep`.

    A virtual environment works only where it was created. `node_modules` works anywhere, but can exceed the limits by
    itself, so `keep: [.]` does not include it.
    """
    name = path.rpartition("/")[2]
    if name == VENV:
        return os.access(f"{on_disk}/pyvenv.cfg", os.F_OK, dir_fd=dir_fd)
    return name == "node_modules" and not overlaps(set(entries) - {WHOLE_PROJECT}, path)
