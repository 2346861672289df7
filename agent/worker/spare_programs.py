"""Reuse of `in/.prime-plugin/` between local attempts, which saves writing and deleting dozens of files each time.

A folder belongs to one attempt at a time. It moves on to another attempt only if nothing in it has changed, so a task
can neither alter a later task's programs nor leave data in them.
"""

# ruff: noqa: PTH104, PTH208  `Path` objects would cost more than the system calls

from __future__ import annotations

import itertools
import os
import stat
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.util.files import remove_tree
from prime._contract import PLUGIN_FOLDER

SPARES_MAX: Final = 32
_BYTECODE: Final = "__pycache__"
_BACKDATE_S: Final = 60  # so that a write changes a file's time even on a file system with coarse timestamps


class ProgramFolder:
    """A folder of programs, with a record of its state before any task could touch it. Raises OSError."""

    def __init__(self, directory: Path, programs: Mapping[str, bytes]) -> None:
        """Record the programs that were just written for the attempt in `directory`."""
        self.path = directory / "in" / PLUGIN_FOLDER
        self.programs = programs
        self._stamps: dict[str, tuple[int, ...]] = {}  # by path below the folder, parents first
        self._listings: dict[str, set[str]] = {}
        past_s = time.time() - _BACKDATE_S
        for folder, folders, files in os.walk(self.path):
            inside = folder.removeprefix(str(self.path))
            self._stamps[inside] = _stamp(folder)
            self._listings[inside] = {*folders, *files}
            for name in files:
                os.utime(f"{folder}/{name}", (past_s, past_s))
                self._stamps[f"{inside}/{name}"] = _stamp(f"{folder}/{name}")

    def move_if_intact(self, target: Path) -> bool:
        """Move the folder unless it has changed, and return whether it moved. Deletes the bytecode that Python adds."""
        top = str(self.path)
        try:
            for inside, stamp in self._stamps.items():
                if _stamp(top + inside) != stamp:
                    return False
            for inside, names in self._listings.items():
                for added in set(os.listdir(top + inside)) - names:
                    if added != _BYTECODE or not remove_tree(Path(top + inside, added)):
                        return False
            os.rename(top, target)
        except OSError:
            return False
        self.path = target
        return True


def _stamp(path: str) -> tuple[int, ...]:
    """Return what changes when a file is written, replaced, linked or given other permissions."""
    status = os.lstat(path)
    identity = status.st_ino, status.st_mode, status.st_uid, status.st_gid
    if stat.S_ISDIR(status.st_mode):
        return identity
    return *identity, status.st_nlink, status.st_size, status.st_mtime_ns, status.st_ctime_ns


class SparePrograms:
    """The program folders that no attempt is using. Its methods block, and any thread may call them."""

    def __init__(self, attempts: Path) -> None:
        self._root = attempts.with_name(f"{attempts.name}-programs")
        self._lock = threading.Lock()
        self._spares: list[ProgramFolder] = []  # the most recently used comes last
        self._numbers = itertools.count()

    def take(self, directory: Path, programs: Mapping[str, bytes]) -> ProgramFolder | None:
        """Move a folder with these programs into an attempt's `in/`, and return it. None: there is no intact one."""
        with self._lock:
            folder = next((spare for spare in reversed(self._spares) if spare.programs == programs), None)
            if folder is None:
                return None
            self._spares.remove(folder)
        if folder.move_if_intact(directory.joinpath("in", PLUGIN_FOLDER)):
            return folder
        remove_tree(folder.path)
        return None

    def keep(self, folder: ProgramFolder) -> None:
        """Take back the folder of an attempt that has ended. If that fails, it is deleted with the rest of `in/`."""
        with suppress(OSError):
            if not folder.move_if_intact(self._new_path()):
                return
            with self._lock:
                self._spares.append(folder)
                if len(self._spares) > SPARES_MAX:
                    remove_tree(self._spares.pop(0).path)

    def _new_path(self) -> Path:
        with self._lock:
            number = next(self._numbers)
            if number == 0:  # the records of an earlier process are gone
                remove_tree(self._root)
        self._root.mkdir(mode=0o700, exist_ok=True)
        return self._root / str(number)
