"""The search for the files that match an attempt's patterns.

Tasks can write in these folders at any time, so each name is opened relative to its folder, and no link is followed.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from agent.jobspec.file_archive import OWN_PREFIX
from agent.util.files import closing_fd
from executors.privileges import User
from prime import _contract as contract
from prime._path_patterns import PathPatterns

ENTRIES_MAX: Final = 200_000  # that one search reads (P12)
DEPTH_MAX: Final = 32  # each level needs a file descriptor
UNREADABLE: Final = "the task's user or the agent may not read it"
_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_OWN_INPUTS: Final = frozenset({
    *(".env", ".secret", contract.CALL_FILE, contract.INPUTS_FILE, contract.LEFT_FILE),
    *(contract.VALUES_FOLDER, contract.STATE_FILE),
})  # fmt: skip
_OWN_OUTPUTS: Final = frozenset(
    {
        "value",
        "return.json",
        contract.OUTPUTS_FILE,
        contract.ERROR_FILE,
        contract.RETURNED_FILE,
        contract.INSTALLED_FILE,
    }
)
_OWN_FILES: Final[Mapping[str, frozenset[str]]] = {"": frozenset({".secret"}), "in": _OWN_INPUTS, "out": _OWN_OUTPUTS}
"""prime's files in an attempt's directory, by folder. Names with `OWN_PREFIX` are prime's everywhere."""

State = tuple[int, int]  # a file's modification time and size


class SearchCutShort(Exception):
    """The search has reached a limit. The message says which."""


class Root(NamedTuple):
    """A folder to which patterns are relative.

    Attributes:
        anchor: a folder that no task can replace.
        parts: the path from there.
        place: identifies it across searches: its path in the attempt's directory, or any other name.
    """

    anchor: Path
    parts: tuple[str, ...]
    place: str


class Match(NamedTuple):
    """A file that matches, or a folder or link that hides possible matches.

    Attributes:
        path: relative to its root.
        place: the same whichever root it was found from.
        folder: the descriptor of its folder, which is open until the search continues.
        obstacle: why it cannot be collected, or "".
    """

    path: str
    place: str
    folder: int
    status: os.stat_result
    obstacle: str = ""

    @property
    def state(self) -> State:
        """What changes if the file is written."""
        return self.status.st_mtime_ns, self.status.st_size


def may_read(user: User | None, status: os.stat_result) -> bool:
    """Return whether a task's user can read a file or search a folder. None: it is the agent's, or a container's."""
    if user is None or status.st_uid == user.uid:  # an owner could change the mode
        return True
    needed = 0o5 if stat.S_ISDIR(status.st_mode) else 0o4
    granted = status.st_mode >> 3 if status.st_gid in user.groups else status.st_mode
    return granted & needed == needed


@dataclass(slots=True)
class Search:
    """One search. It blocks. check: called for each entry, and raises SearchCutShort when the time is over."""

    patterns: PathPatterns
    user: User | None
    check: Callable[[], None]
    _entries_left: int = ENTRIES_MAX

    def matches(self, roots: Sequence[Root]) -> Iterator[Match]:
        """Yield the matches below each root. Raises SearchCutShort, OSError."""
        for root in roots:
            with ExitStack() as opened:
                try:
                    folder = opened.enter_context(closing_fd(os.open(root.anchor, _FOLDER)))
                    for part in root.parts:
                        folder = opened.enter_context(closing_fd(os.open(part, _FOLDER, dir_fd=folder)))
                except FileNotFoundError, NotADirectoryError:  # the latter also for a link
                    continue
                if may_read(self.user, os.fstat(folder)):
                    yield from self._in_folder(folder, "", root.place, self.patterns)

    def _in_folder(self, folder: int, path: str, place: str, patterns: PathPatterns) -> Iterator[Match]:
        """path: that of the folder, with a final slash unless it is a root."""
        with os.scandir(folder) as entries:
            found = sorted(islice(entries, self._entries_left + 1), key=_files_first)
        names = [entry.name for entry in found]
        self._entries_left -= len(names)
        if self._entries_left < 0:
            raise SearchCutShort(f"the patterns cover more than {ENTRIES_MAX} files and folders")
        own = _OWN_FILES.get(place, ())
        for name in names:
            self.check()
            if name in own or name.startswith(OWN_PREFIX) or not (inner := patterns.enter(name)):
                continue
            try:
                status = os.lstat(name, dir_fd=folder)
            except FileNotFoundError:  # a concurrent step has deleted it
                continue
            match = Match(path + name, f"{place}/{name}".lstrip("/"), folder, status)
            if stat.S_ISDIR(status.st_mode):
                yield from self._below(match, name, inner)
            elif stat.S_ISLNK(status.st_mode) and (inner.is_complete or patterns.names(name)):
                yield match._replace(obstacle="it is a symbolic link")
            elif inner.is_complete:
                yield match if stat.S_ISREG(status.st_mode) else match._replace(obstacle="it is not a regular file")

    def _below(self, match: Match, name: str, patterns: PathPatterns) -> Iterator[Match]:
        if match.path.count("/") >= DEPTH_MAX:
            yield match._replace(obstacle=f"it is nested in more than {DEPTH_MAX} folders")
            return
        try:
            folder = os.open(name, _FOLDER, dir_fd=match.folder)
        except FileNotFoundError, NotADirectoryError:  # it was replaced meanwhile
            return
        except PermissionError:
            yield match._replace(obstacle=UNREADABLE)
            return
        with closing_fd(folder):
            if may_read(self.user, os.fstat(folder)) and _can_enter(folder):
                yield from self._in_folder(folder, f"{match.path}/", match.place, patterns)
            else:
                yield match._replace(obstacle=UNREADABLE)


def _files_first(entry: os.DirEntry[str]) -> tuple[bool, str]:
    """Return an entry's sort key. A large folder of logs must not crowd out the report beside it."""
    return entry.is_dir(follow_symlinks=False), entry.name


def _can_enter(folder: int) -> bool:
    """Return whether the agent can reach the files of a folder that it can list."""
    try:
        os.lstat(".", dir_fd=folder)
    except PermissionError:
        return False
    return True
