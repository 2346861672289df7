"""The folder in which the task `python` starts: `in/`, or a copy of it where that would not work."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Final

from prime._contract import CACHE, COPY_FOLDER, PARAMS_FOLDER, PLUGIN_FOLDER, VALUES_FOLDER

from . import environment

_LEFT_OUT: Final = (".env", ".secret", PARAMS_FOLDER, PLUGIN_FOLDER, VALUES_FOLDER)
_READERS: Final = {  # the packages that take a `.env` in or above the folder of the code for the user's, by module
    "dotenv": "python-dotenv",
    "decouple": "python-decouple",
    "environ": "django-environ",
    "dynaconf": "dynaconf",
    "starlette": "starlette",
}


def enter(inputs: Path, python: Path, *, for_server: bool) -> Path:
    """Change from `in/` to the folder of a task with this interpreter, and return it. A server's copy is empty."""
    if reader := _reader_of_dotenv(python):
        why = f"{reader} would read prime's .env there"
    elif not _is_writable(inputs):
        why = "it is read-only"
    else:
        return Path.cwd()  # without links, as Python names the files of modules there
    try:
        folder = _new_folder(inputs.parent)
        (folder / ".env").touch()  # it ends a search through the folders above
        (folder / "out").symlink_to(inputs.parent / "out")
        _link_tree(str(inputs), str(folder / "in"), [one.name for one in inputs.iterdir()] if for_server else _LEFT_OUT)
        (folder / "in" / ".secret").symlink_to(inputs / ".secret")  # no library reads it, and a link leaves no secret
    except OSError as error:
        environment.warn(f"cannot copy $JOB_DIR/in ({error}), so the task starts in it, although {why}; mount a /tmp")
        return Path.cwd()
    os.chdir(folder / "in")
    importlib.invalidate_caches()  # the copy of a fork server may have searched the folder before it existed
    return Path.cwd()


def warm_up() -> None:
    """Find a fork server's package folders once, so that its copies need not compile and match the pattern."""
    _package_folders(Path(sys.executable))


def _reader_of_dotenv(python: Path) -> str:
    """Return one of `_READERS` that an interpreter has, or ""."""
    if environment.flag("INSTALL", default=True):
        places = _package_folders(python)
    else:
        places = [one for one in _search_path(python) if not one.is_relative_to(Path.cwd().parent)]  # not the job's
    files = ((f"{place}/{one}{end}", one) for place in places for one in _READERS for end in ("/__init__.py", ".py"))
    return next((_READERS[module] for file, module in files if os.access(file, os.F_OK)), "")


@cache
def _package_folders(python: Path) -> list[Path]:
    return [*python.parents[1].glob("lib/*/site-packages")]


def _search_path(python: Path) -> list[Path]:
    """Return the folders with the packages of an interpreter. One that cannot start has none, and fails the task."""
    if not sys.flags.no_site:  # the copy of a fork server is that interpreter
        return [*map(Path, filter(None, sys.path))]
    import subprocess

    code = "import sys; print('\\n'.join(filter(None, sys.path)))"
    try:
        done = subprocess.run((python, "-c", code), stdin=subprocess.DEVNULL, capture_output=True, check=False)
    except OSError:
        return []
    return [*map(Path, os.fsdecode(done.stdout).splitlines())]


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
        if entry.is_dir():
            _link_tree(entry.path, copy)
            continue
        try:
            os.link(entry.path, copy)
        except OSError:  # another file system, or another user's file
            import shutil

            shutil.copy2(entry.path, copy)  # with a new time, the check for lost files would take it for written
