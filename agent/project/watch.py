"""The files that a project folder consists of, and whether one of them has changed.

It compares their status and needs no notifications, which the shared folders of virtual machines do not always send.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from agent.project import jobs_files
from agent.project.folder import Folder
from agent.project.layout import ASSETS, ENVIRONMENTS_FILE, JOB_FILE, PARENT_FILE, PLUGINS

_Stamp = tuple[int, int, int, int] | None


class Watch:
    """The status of paths at the time when they were added. Add a file before you read it, so that no change is lost.

    A folder changes when a name in it does. That reveals new files, and editors that save by a rename.

    Args:
        own_folder: nothing in it counts, such as the data directory.
        own_files: device and inode of further files that do not count, such as the one that receives the output.
    """

    def __init__(self, own_folder: Path, own_files: Collection[tuple[int, int]] = ()) -> None:
        self._own_folder = f"{own_folder.resolve()}{os.sep}"
        self._own_files = own_files
        self._stamps: dict[str, _Stamp] = {}

    def add(self, paths: Iterable[Path | str]) -> None:
        """Watch more paths. They need not exist."""
        for path in map(str, paths):
            if path not in self._stamps and not f"{path}{os.sep}".startswith(self._own_folder):
                self._stamps[path] = self._stamp(path)

    def has_changed(self) -> bool:
        """Return whether a path has changed since it was added, or since the last call."""
        before, self._stamps = self._stamps, {path: self._stamp(path) for path in self._stamps}
        return before != self._stamps

    def _stamp(self, path: str) -> _Stamp:
        try:
            status = os.stat(path)  # noqa: PTH116  much faster
        except OSError, ValueError:
            return None
        if (status.st_dev, status.st_ino) in self._own_files:
            return None
        return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def project_paths(folder: Folder) -> Iterator[Path | str]:
    """Yield the paths of plugins, presets, jobs and assets, each folder before it is listed. Raises nothing."""
    yield folder.root / ENVIRONMENTS_FILE
    yield from _tree(str(folder.root / PLUGINS), whole=True)
    if folder.project is None:
        return
    if folder.project.preset_path:
        yield folder.root / folder.project.preset_path
    for namespace in folder.project.namespaces:
        for path in namespace.paths:
            base = Path(os.path.normpath(folder.root / path))
            yield from (above / PARENT_FILE for above in base.parents if above.is_relative_to(folder.root))
            yield from _tree(str(base), whole=False)
        if namespace.airflow is not None:
            yield from folder.packer.paths("", namespace.airflow.entries)


def _tree(top: str, *, whole: bool) -> Iterator[str]:
    """Yield a folder and what is below it. whole: also files that are neither jobs, their defaults nor their assets."""
    yield top
    entries = []
    with suppress(OSError), os.scandir(top) as found:
        entries = list(found)
    has_job = any(entry.name == JOB_FILE for entry in entries)
    for entry in entries:
        is_whole = whole or (has_job and entry.name == ASSETS)
        if entry.is_dir(follow_symlinks=False) or (is_whole and not whole):  # `assets` itself may be a link
            if is_whole or not entry.name.startswith("."):
                yield from _tree(entry.path, whole=is_whole)
        elif whole or entry.name in (JOB_FILE, PARENT_FILE) or jobs_files.NAME.fullmatch(entry.name):
            yield entry.path
