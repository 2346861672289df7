"""The folder in which the task `python` starts: `in/`, or a copy of it if it is read-only."""

from __future__ import annotations

import importlib
import os
from collections.abc import Collection
from pathlib import Path
from typing import Final

from prime._contract import CACHE, COPY_FOLDER, PARAMS_FOLDER, PLUGIN_FOLDER, VALUES_FOLDER

from . import environment

_LEFT_OUT: Final = (PARAMS_FOLDER, PLUGIN_FOLDER, VALUES_FOLDER)


def enter(inputs: Path, *, for_server: bool) -> Path:
    """Change from `in/` to the folder of a task, and return it. A server's copy is empty."""
    if _is_writable(inputs):
        return Path.cwd()  # without links, as Python names the files of modules there
    try:
        folder = _new_folder(inputs.parent)
        (folder / ".env").touch()  # it ends a search through the folders above
        (folder / "out").symlink_to(inputs.parent / "out")
        _link_tree(str(inputs), str(folder / "in"), [one.name for one in inputs.iterdir()] if for_server else _LEFT_OUT)
    except OSError as error:
        environment.warn(
            f"cannot copy $JOB_DIR/in ({error}), so the task starts in it, although it is read-only; mount a /tmp"
        )
        return Path.cwd()
    os.chdir(folder / "in")
    importlib.invalidate_caches()  # the copy of a fork server may have searched the folder before it existed
    return Path.cwd()


def _is_writable(inputs: Path) -> bool:
    """Return whether a task can write in `in/`. In a container it can belong to another user, or consist of mounts."""
    return all(os.access(path, os.W_OK) for path in (inputs, __file__))


def _new_folder(attempt: Path) -> Path:
    """Return the folder for the copy. The agent deletes that of a local task, and a container has its own /tmp."""
    if os.environ.get(CACHE) and os.access(attempt, os.W_OK) and not (attempt / COPY_FOLDER).exists():
        (attempt / COPY_FOLDER).mkdir()  # `tempfile` is slow to import
        return attempt / COPY_FOLDER
    import tempfile

    return Path(tempfile.mkdtemp(prefix=f"{COPY_FOLDER}-"))


def _link_tree(source: str, target: str, left_out: Collection[str] = ()) -> None:
    """Make a folder with the files of another one. They are hard links where that is possible. Raises OSError."""
    Path(target).mkdir()
    for entry in [entry for entry in os.scandir(source) if entry.name not in left_out]:
        copy = f"{target}/{entry.name}"
        if entry.is_symlink():  # a kept one
            Path(copy).symlink_to(Path(entry.path).readlink())
            continue
        if entry.is_dir():
            _link_tree(entry.path, copy)
            continue
        try:
            os.link(entry.path, copy)
        except OSError:  # another file system, or another user's file
            import shutil

            shutil.copy2(entry.path, copy)  # with a new time, the check for lost files would take it for written
