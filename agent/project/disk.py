"""The reading of a project's files. A file that cannot be read becomes a problem, and raises no exception."""

# ruff: noqa: PTH112, PTH116, PTH206  `Path` would triple the time for thousands of jobs

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.project.capture_marks import NEVER_SENT, is_capture
from agent.project.layout import ASSETS, almost_named
from agent.project.sent_files import EXECUTE_BITS, LEFTOVER
from agent.util.files import closing_fd

LINK: Final = "is a symlink to a folder and is ignored; copy the folder here, or symlink its files"
_PIECE_BYTES: Final = 1024 * 1024


@dataclass(slots=True)
class Reader:
    """The reader of the files below a folder.

    Attributes:
        problems: errors in its files, and unreadable files.
        ignored: those of the problems that are files and folders that look like a part of a job and are not read.
    """

    root: Path
    problems: list[Problem] = field(default_factory=list, kw_only=True)
    ignored: dict[Problem, None] = field(default_factory=dict, kw_only=True)
    _searched: set[tuple[Path, str]] = field(default_factory=set, init=False, repr=False)  # by `warn_of_almost`
    _real_root: Path = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        self._real_root = self.root.resolve()

    def not_listed(self, error: OSError) -> None:
        """Add an error about a folder of assets or plugins that cannot be listed."""
        self._add(Problem(self.name(Path(error.filename)), 1, 1, "", f"cannot be read: {error.strerror}"))

    def warn_of_almost(self, directory: Path, right: str) -> None:
        """Add a warning for each name in a folder that is almost `right`, which the folder does not have."""
        if (directory, right) not in self._searched:
            self._searched.add((directory, right))
            for path in almost_named(directory, right):
                self.ignore(path, f"is ignored; rename it to {right}")

    def ignore(self, path: Path, message: str) -> None:
        """Add a warning about a file or folder that is not read."""
        problem = Problem(self.name(path), 1, 1, "", message, Severity.WARNING)
        self.ignored[problem] = None
        self._add(problem)

    def name(self, path: Path) -> str:
        """Return a file's name in the project: its path below the project folder."""
        return Path(os.path.relpath(location(path), self._real_root)).as_posix()

    def _assets(self, base: str) -> tuple[dict[str, bytes], frozenset[str]]:
        """Return the assets in a folder by path, and those with an execute bit."""
        if not os.path.isdir(base):
            for misnamed in almost_named(Path(base).parent, ASSETS):
                self._add(Problem(self.name(misnamed), 1, 1, "", f"would be ignored; rename it to {ASSETS}"))
            return {}, frozenset()
        entries = []
        pending = [base]
        for directory in pending:  # grows in the loop
            folders, others = entries_in(directory, self.not_listed)
            for entry in folders:
                if entry.is_symlink():
                    self._add(Problem(self.name(Path(entry.path)), 1, 1, "", LINK))
                else:
                    pending.append(entry.path)
            entries += [entry for entry in others if not LEFTOVER.fullmatch(entry.name)]
        entries.sort(key=lambda entry: entry.path.split(os.sep))
        by_path = {entry.path[len(base) + 1 :].replace(os.sep, "/"): entry for entry in entries}
        files = {path: self._content(entry.path) for path, entry in by_path.items()}
        for path in [path for path, (data, _mode) in files.items() if is_capture(data)]:
            self._add(Problem(self.name(Path(by_path[path].path)), 1, 1, "", f"this {NEVER_SENT}"))
            del files[path]
        executable = frozenset(path for path, (_data, mode) in files.items() if mode & EXECUTE_BITS)
        return {path: data for path, (data, _mode) in files.items()}, executable

    def read(self, path: Path | str, *, named: bool = False) -> str:
        """Return a file's text. If it cannot be read, add a problem and return "".

        named: The user has named the file, and may mean a pipe such as `<(command)`. Other files must be regular ones:
        reading a pipe or a device might never end.
        """
        data = self._bytes(path, named=named)
        try:
            return data.decode()
        except UnicodeDecodeError as error:
            before = data[: error.start]
            line = before.count(b"\n") + 1
            column = len(before) - before.rfind(b"\n")
            message = f"invalid UTF-8: {error.reason}; save the file as UTF-8"
            self._add(Problem(self.name(Path(path)), line, column, "", message))
            return ""

    def _bytes(self, path: Path | str, *, named: bool = False) -> bytes:
        return self._content(path, named=named)[0]

    def _content(self, path: Path | str, *, named: bool = False) -> tuple[bytes, int]:
        """Return the bytes and the mode of a file. If it cannot be read, add a problem; it is empty then."""
        try:
            status = os.stat(path)
            if named or stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFDIR):
                return _read_all(path, status.st_size), status.st_mode
            reason = "not a regular file"
        except OSError as error:
            reason = error.strerror or str(error)
        self._add(Problem(self.name(Path(path)), 1, 1, "", f"cannot be read: {reason}"))
        return b"", 0

    def _add(self, problem: Problem) -> None:
        if problem not in self.problems:
            self.problems.append(problem)


def entries_in(
    directory: str, on_error: Callable[[OSError], None]
) -> tuple[list[os.DirEntry[str]], list[os.DirEntry[str]]]:
    """Return the folders in a folder, with links to folders, and its other entries. Both are sorted by name."""
    try:
        with os.scandir(directory) as found:
            entries = sorted(found, key=lambda entry: entry.name)
    except OSError as error:
        on_error(error)
        return [], []
    folders: list[os.DirEntry[str]] = []
    files: list[os.DirEntry[str]] = []
    for entry in entries:
        try:
            (folders if entry.is_dir() else files).append(entry)
        except OSError:  # reading it gives the reason
            files.append(entry)
    return folders, files


def _read_all(path: Path | str, size: int) -> bytes:
    """Return the bytes of a file, with half the system calls of `open`. size: the expected one. Raises OSError."""
    with closing_fd(os.open(path, os.O_RDONLY | getattr(os, "O_BINARY", 0))) as file:
        pieces = [os.read(file, size + 1)]
        while len(pieces[0]) != size and (piece := os.read(file, _PIECE_BYTES)):  # a pipe, or it has changed
            pieces.append(piece)
        return b"".join(pieces)


def location(path: Path) -> Path:
    """Return the real location of a file. A link belongs to the folder that contains it, whatever its target."""
    return path.parent.resolve() / path.name


def overlap(path: Path, other: Path) -> bool:
    """Return whether one of two folders contains the other."""
    return path.is_relative_to(other) or other.is_relative_to(path)
