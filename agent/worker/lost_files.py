"""The warning about what a task writes to a shared `workdir`, which is deleted when its run succeeds.

The worker compares the folder before and after an attempt, so the warning also covers shell and container tasks.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Collection, Generator, Iterator
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final

from agent.runtable.rows.model import INSTANCE_FINAL, Run
from agent.util.text import listed
from agent.worker.results.logged_warnings import DELETED_WITH_WORKDIR
from prime._left_files import NAMED_MAX, SCRATCH

ENTRIES_MAX: Final = 20_000  # that one listing reads (P12)
_DEPTH_MAX: Final = 30  # each level needs a file descriptor
_CURE: Final = "use an absolute path, or a symlink to one"

_State = tuple[int, int] | None  # a file's modification time and size; None for a folder or a link


def has_handovers_left(run: Run) -> bool:
    """Return whether an unfinished instance is followed by another one, which may read the files that it writes."""
    followed: set[str] = set()
    for instance in reversed(run.instances):  # they are in the order in which they run
        if instance.plan.needs_files or instance.plan.name in followed:
            followed.update(instance.plan.after)
    return any(one.plan.name in followed and one.state not in INSTANCE_FINAL for one in run.instances)


class WorkdirListing:
    """The content of a shared working directory before an attempt starts. It blocks, and raises nothing."""

    def __init__(self, folder: Path, deployed: Collection[str], *, is_last: bool) -> None:
        """deployed: the paths of the job's `files`. is_last: no later instance can read the files that appear now."""
        self._folder = folder
        self._deployed = deployed
        self._before = _listing(folder)
        self._reports_new_files = is_last and len(self._before) < ENTRIES_MAX

    def warnings(self, returned: Collection[str] = ()) -> Iterator[str]:
        """Yield the log lines about what has been written since. returned: the files that are kept elsewhere."""
        files = {path: state for path, state in _listing(self._folder).items() if state and path not in returned}
        old_files = files.keys() & self._before.keys()
        edited = [path for path in old_files if path in self._deployed and files[path] != self._before[path]]
        if edited:
            yield f"warning: changes to {_names(edited)} are {DELETED_WITH_WORKDIR}; to keep them, {_CURE}"
        created = {self._new_part(path) for path in files.keys() - old_files} if self._reports_new_files else set()
        if created:
            verb, them = ("is", "it") if len(created) == 1 else ("are", "them")
            cure = "use `artifacts`, an absolute path, or a symlink to one"
            yield f"warning: {_names(created)} {verb} {DELETED_WITH_WORKDIR}; to keep {them}, {cure}"

    def _new_part(self, path: str) -> str:
        """Return the outermost new folder around a new file, or else the file's path."""
        folders = map(str, reversed(PurePosixPath(path).parents[:-1]))  # without "."
        return next((f"{folder}/" for folder in folders if folder not in self._before), path)


def _names(paths: Collection[str]) -> str:
    return listed([path if path.isprintable() else ascii(path) for path in sorted(paths)], NAMED_MAX)


def _listing(folder: Path) -> dict[str, _State]:
    with contextlib.closing(_walk(folder)) as entries:
        return dict(islice(entries, ENTRIES_MAX))


def _walk(root: Path) -> Generator[tuple[str, _State], None, None]:
    """Yield each relative path with its state. `os.fwalk` follows no link, even if a task swaps one in meanwhile."""
    with contextlib.suppress(OSError):  # a warning must not fail the attempt
        for place, folders, files, descriptor in os.fwalk(root):
            above = PurePosixPath(place).relative_to(root)
            folders[:] = [name for name in folders if not name.startswith(SCRATCH)]
            yield from ((str(above / name), None) for name in folders)
            for name in files:
                if not name.startswith(SCRATCH):
                    yield str(above / name), _state(name, descriptor)
            if len(above.parts) >= _DEPTH_MAX:
                folders.clear()


def _state(name: str, folder: int) -> _State:
    try:
        status = os.lstat(name, dir_fd=folder)
    except OSError:  # a concurrent step has deleted it
        return None
    return (status.st_mtime_ns, status.st_size) if stat.S_ISREG(status.st_mode) else None
