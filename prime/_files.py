"""A `prime.File` as a part of a value: a file or a folder, also one that is deleted before its function returns."""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import weakref
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any, Final

from prime._basics import Fail, File
from prime._packed import Unsupported, pieces

ENTRIES_MAX: Final = 100_000  # of a folder (P12)
_NAMED: Final[dict[str, weakref.WeakSet[File]]] = {}  # by their paths
_RESCUED: Final[weakref.WeakKeyDictionary[File, tempfile.TemporaryDirectory[str]]] = weakref.WeakKeyDictionary()


class FilePart:
    """The bytes of a file, which are read when the value is written."""

    def __init__(self, path: Path) -> None:
        if not path.is_file():
            raise Unsupported(f"names {path}, which is no file and no folder")
        with path.open("rb") as file:
            self.path = path
            self._size = file.seek(0, 2)

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            yield from pieces(file, self._size)


def source_of(file: File) -> Path:
    """Return where the bytes of a file are: at its path, or else where they were put before it was deleted."""
    return Path(_RESCUED[file].name, "file") if file in _RESCUED and not file.path.exists() else file.path


def entries_of(folder: Path) -> Iterator[tuple[str, FilePart | None]]:
    """Yield the relative path of each file below a folder, and of each folder before its files. Raises Unsupported."""
    pending = [root := folder.resolve()]
    count = 0
    for above in pending:  # grows in the loop
        for path in sorted(above.iterdir()):
            name = path.relative_to(root).as_posix()
            is_folder = path.is_dir()
            count = count + 1
            if path.is_symlink() and (is_folder or not path.resolve().is_relative_to(root)):
                raise Unsupported(f"has a folder with the link {name}, which leads to none of its files; copy that")
            if count > ENTRIES_MAX:
                raise Unsupported(f"has a folder with more than {ENTRIES_MAX} entries; return an archive")
            pending += [path] if is_folder else []
            yield name, None if is_folder else FilePart(path)


def checked_name(name: str) -> str:
    """Return one segment of a path that a value names. Raises prime.Fail if it could lead to another folder."""
    if name in ("", ".", "..") or PurePosixPath(name).name != name or Path(name).name != name:
        raise Fail(f"expected the name of a file without a folder, got {name!r}")
    return name


# -- temporary files ---------------------------------------------------------------------------------------------------


def watch(file: File) -> None:
    """Keep the bytes of a file if `tempfile` deletes it, as a `with TemporaryDirectory()` does before the return."""
    _NAMED.setdefault(os.path.realpath(file.path), weakref.WeakSet()).add(file)
    _add_hook()


@cache
def _add_hook() -> None:
    sys.addaudithook(_before_deletion)


def _before_deletion(event: str, values: tuple[Any, ...]) -> None:
    if event not in ("os.remove", "shutil.rmtree"):
        return
    with suppress(OSError, TypeError, ValueError):  # the deletion must go on, and the value then lacks its file
        caller = sys._getframe(1 if event == "os.remove" else 2)  # noqa: SLF001  documented
        if caller.f_globals is not vars(tempfile):  # the user's own deletion can mean that the bytes are outdated
            return
        path = os.path.realpath(os.fsdecode(values[0]))
        below = [one for one in [*_NAMED] if one.startswith(path + os.sep)] if event == "shutil.rmtree" else []
        for one in filter(os.path.exists, (path, *below)):
            for file in [*_NAMED.get(one, ())]:
                _RESCUED.pop(file, None)
                _RESCUED[file] = _copy_of(Path(one))


def _copy_of(path: Path) -> tempfile.TemporaryDirectory[str]:
    """Return a folder whose entry `file` has the content of a path. It is on the same disk if that is possible."""
    places = Path(os.environ["JOB_DIR"], "out"), Path(tempfile.gettempdir())
    place = next((one for one in places if one.stat().st_dev == path.stat().st_dev), places[0])
    folder = tempfile.TemporaryDirectory(prefix="prime-file-", dir=place)
    if path.is_dir():
        shutil.copytree(path, f"{folder.name}/file", symlinks=True, copy_function=_link)
    else:
        _link(str(path), f"{folder.name}/file")
    return folder


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # another file system, or another user's file
        shutil.copyfile(source, target)
