"""What a task has changed in a folder, from listings before and after its attempt.

The agent may be more privileged than the task, so no link is followed, even if a task swaps one in meanwhile. All
functions block. To a listing, a folder that cannot be read looks empty.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.jobspec.file_archive import Member
from agent.util.files import closing_fd, open_if
from prime._left_files import TEMPORARY, is_disposable, is_scratch_name

ENTRIES_MAX: Final = 20_000  # that one listing reads (P12)
_DEPTH_MAX: Final = 30  # each level needs a file descriptor
_FOLDER_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class FileState(NamedTuple):
    """A regular file in a listing."""

    size: int
    written_ns: int
    read_ns: int

    def is_written_since(self, earlier: FileState | None) -> bool:
        """Return whether the file is new, or was written after an earlier listing."""
        return earlier is None or (self.size, self.written_ns) != (earlier.size, earlier.written_ns)


type Listing = dict[str, FileState | None]
"""The entries of a folder by relative path. Folders and links have no state."""


@dataclass(frozen=True, slots=True)
class Folder:
    """A folder that a task can write to.

    Attributes:
        root: a path of which the task can replace only the last name.
        below: the names that lead from `root` to the folder.
        is_own: whether prime itself uses a name at the top of the folder.
    """

    root: str
    below: tuple[str, ...] = ()
    is_own: Callable[[str], object] = lambda _name: False

    def listing(self) -> Listing:
        """Return at most ENTRIES_MAX entries, without prime's own and the disposable ones."""
        found: Listing = {}
        with contextlib.suppress(OSError), self.opened(()) as folder:
            self._add_entries(found, folder, "")
        return found

    def foreign_entries(self) -> Listing:
        """Return the listing of a folder that usually has only prime's own entries, at less than half the cost."""
        try:
            names = os.listdir("/".join((self.root, *self.below)))  # noqa: PTH208  a `Path` costs more than the call
        except OSError:
            return {}
        is_clean = all(self.is_own(name) or is_scratch_name(name, is_at_top=True) for name in names)
        return {} if is_clean else self.listing()

    def change_of(self, member: Member) -> str:
        """Return "changed" or "deleted" if a deployed file has lost its content, or else "".

        Replacing the file or one of its folders with a link is no change, because the data then lives elsewhere.
        """
        *folders, name = member.path.split("/")
        try:
            with self.opened(folders) as folder:
                found = open_if(lambda status: stat.S_ISREG(status.st_mode), name, folder)
            if found is None:
                return ""
            with os.fdopen(found, "rb") as file:
                has_same_size = os.fstat(found).st_size == member.size
                is_same = has_same_size and hashlib.file_digest(file, "sha256").hexdigest() == member.digest
        except FileNotFoundError:
            return "deleted"
        except OSError:  # a link, or a file that the agent may not read
            return ""
        return "" if is_same else "changed"

    def touched_since(self, paths: Iterable[str], since_ns: int) -> set[str]:
        """Return the paths whose ctime is not before a time. Unlike the modification time, no task can reset it."""
        found = set()
        for names, group in by_folder(paths):
            with contextlib.suppress(OSError), self.opened(names) as folder:
                for path in group:
                    with contextlib.suppress(OSError):
                        if os.lstat(path.rpartition("/")[2], dir_fd=folder).st_ctime_ns >= since_ns:
                            found.add(path)
        return found

    @contextlib.contextmanager
    def opened(self, names: Sequence[str]) -> Iterator[int]:
        """Yield the descriptor of this folder, or of one below it. Raises OSError."""
        folder = os.open(self.root, _FOLDER_FLAGS)
        try:
            for name in (*self.below, *names):
                outer = folder
                folder = os.open(name, _FOLDER_FLAGS, dir_fd=outer)
                os.close(outer)
            yield folder
        finally:
            os.close(folder)

    def _add_entries(self, found: Listing, folder: int, prefix: str) -> None:
        inner_folders = []
        with os.scandir(folder) as entries:
            for entry in entries:
                if len(found) >= ENTRIES_MAX:
                    return
                if is_disposable(entry, is_at_top=not prefix, dir_fd=folder) or (
                    not prefix and self.is_own(entry.name)
                ):
                    continue
                found[prefix + entry.name] = _state(entry)
                if entry.is_dir(follow_symlinks=False) and prefix.count("/") < _DEPTH_MAX:
                    inner_folders.append(entry.name)
        for name in inner_folders:
            with contextlib.suppress(OSError), closing_fd(os.open(name, _FOLDER_FLAGS, dir_fd=folder)) as inner:
                self._add_entries(found, inner, f"{prefix}{name}/")


def _state(entry: os.DirEntry[str]) -> FileState | None:
    if not entry.is_file(follow_symlinks=False):
        return None
    try:
        status = entry.stat(follow_symlinks=False)
    except OSError:  # a concurrent step has deleted it
        return None
    return FileState(status.st_size, status.st_mtime_ns, status.st_atime_ns)


def by_folder(paths: Iterable[str]) -> list[tuple[list[str], list[str]]]:
    """Return the names that lead to each folder, with its paths. A folder comes before those in it."""
    groups: dict[str, list[str]] = {}
    for path in paths:
        groups.setdefault(path[: path.rfind("/") + 1], []).append(path)
    return [(prefix.split("/")[:-1], groups[prefix]) for prefix in sorted(groups)]


def edits(folder: Folder, deployed: Mapping[str, Member], before: Listing, after: Listing) -> dict[str, str]:
    """Return the deployed files that were "changed" or "deleted" between two listings."""
    found = {}
    for path, member in deployed.items():
        state = after.get(path)
        is_written = state is not None and state.is_written_since(before.get(path))
        is_missing = path in before and path not in after
        if (is_written or is_missing) and (change := folder.change_of(member)):
            found[path] = change
    return found


def new_files(before: Listing, after: Listing, kept: Collection[str] = ()) -> set[str]:
    """Return the files that have appeared and are not `kept`. A new folder stands for all files in it."""
    return {outermost_part(path, before) for path in each_new_file(before, after) if path not in kept}


def each_new_file(before: Listing, after: Listing) -> list[str]:
    """Return the path of every file that has appeared."""
    return [] if len(before) >= ENTRIES_MAX else [path for path, state in after.items() if state and path not in before]


def unread_files(deployed: Collection[str], before: Listing, after: Listing) -> set[str]:
    """Return what earlier attempts have left, unless it was read after it was written, or the last attempt wrote to it.

    A folder counts as a whole, because a step rarely reads all of a clone or a virtual environment. Empty files are
    markers, which are used without being read.
    """
    known = {path[:end] for path in deployed for end, character in enumerate(path) if character == "/"}
    unread: set[str] = set()
    used: set[str] = set()
    for path, state in after.items():
        if state is None or not state.size or path in deployed:
            continue
        is_used = state.read_ns > state.written_ns or state.is_written_since(before.get(path))
        (used if is_used else unread).add(outermost_part(path, known))
    return unread - used


def records_reads(folder: str) -> bool:
    """Return whether the file system of a folder updates access times. A mount with `noatime` does not."""
    try:
        with tempfile.TemporaryFile(dir=folder, prefix=f"{TEMPORARY}-", buffering=0) as file:
            file.write(b"probe")
            os.utime(file.fileno(), (0, 0))
            os.pread(file.fileno(), 1, 0)
            return os.fstat(file.fileno()).st_atime > 0
    except OSError:
        return False


def outermost_part(path: str, known_folders: Collection[str]) -> str:
    """Return the outermost folder around a file that is not among the known ones, or else the file's path."""
    folder = ""
    for name in path.split("/")[:-1]:
        if folder + name not in known_folders:
            return f"{folder}{name}/"
        folder += f"{name}/"
    return path
