"""The job's `files` in the working directory that a run's instances share (docs/design/tasks.md#workspaces).

Tasks can write there at any time, so every path is opened relative to its folder, and no link is followed.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.jobspec.file_archive import OWN_PREFIX, Member, Unpacker
from agent.jobspec.requirements import without_requirements
from agent.util.files import closing_fd, open_if, sync_file_system, write_all, write_whole

_RECORD: Final = "deployed"
_LOCK: Final = "deployed.lock"
_PARTIAL: Final = f"{OWN_PREFIX}partial"  # no deployed file has this name at the top
_FOLDER_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_NOT_A_FILE: Final = "?"  # in place of a digest: a link, a folder, or something unreadable

ReadArchive = Callable[[str], Iterable[bytes]]


class FileConflict(Exception):
    """The folder cannot get a run's files without losing something that a task wrote."""


class _Record(msgspec.Struct, frozen=True):
    """What was last deployed.

    Attributes:
        archives: {entry of `files`: hash of its archive}.
        is_complete: False while these archives are being written. `files` then describes the previous ones.
    """

    archives: dict[str, str] = {}
    files: dict[str, Member] = {}
    is_complete: bool = True


@dataclass(frozen=True, slots=True)
class Workdir:
    """A shared working directory. Its methods block.

    Attributes:
        folder: its parent holds the record, and no task can write there.
        owner: the user and group IDs of its tasks; None = the agent's own.
        any_user: containers use it, whose users are not known.
        modified_ms: the time that deployed files get, None = now.
    """

    folder: Path
    owner: tuple[int, int] | None = None
    any_user: bool = False
    modified_ms: int | None = None

    def deploy(self, archives: Mapping[str, str], read: ReadArchive) -> None:
        """Write a run's files, unless an earlier attempt has. Raises FileConflict, ArchiveError, OSError.

        If the folder has another version of the job, as in a repair, only the files that differ between the two
        versions are replaced. The others keep the edits of the steps that the repair does not rerun.

        read: returns the pieces of the archive with a hash.
        """
        archives = without_requirements(archives)
        with closing_fd(os.open(self.folder.with_name(_LOCK), os.O_RDWR | os.O_CREAT, 0o600)) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            record = self._record()
            if record.archives != archives and not record.is_complete:
                raise FileConflict("another version of the job's files was only partly written to the workdir")
            if record.archives != archives or not record.is_complete:
                self._save(_Record(dict(archives), record.files, is_complete=False))
                files = self._update(record.files, archives.values(), read)
                sync_file_system(self.folder.with_name(_LOCK))
                self._save(_Record(dict(archives), files))
            self.folder.with_name(".env").touch()  # it ends python-dotenv's search through the folders above

    def deployed_files(self) -> Mapping[str, Member]:
        """Return the files that `deploy` has put there, by path. Raises OSError."""
        return self._record().files

    def _record(self) -> _Record:
        try:
            return msgspec.json.decode(self.folder.with_name(_RECORD).read_bytes(), type=_Record)
        except FileNotFoundError:
            return _Record()

    def _save(self, record: _Record) -> None:
        write_whole(self.folder.with_name(_RECORD), msgspec.json.encode(record).decode(), replace=True)

    def _update(self, old: Mapping[str, Member], digests: Iterable[str], read: ReadArchive) -> dict[str, Member]:
        """Replace the files of one version by those in these archives, and return the new files."""
        unpackers = [Unpacker(read(digest)) for digest in digests]
        new = {path: member for unpacker in unpackers for path, member in unpacker.listing.files.items()}
        for path in old.keys() - new.keys():
            self._remove(old[path])
        for unpacker in unpackers:
            for member in unpacker.listing.files.values():
                if member == old.get(member.path):
                    unpacker.skip(member)
                else:
                    self._write(member, old.get(member.path), unpacker.content(member))
            for path in unpacker.listing.empty_folders:
                with self._parent(f"{path}/", create=True):
                    pass
        return new

    def _remove(self, member: Member) -> None:
        """Remove a file that the job no longer has, unless a task has changed it."""
        name = member.path.rpartition("/")[2]
        with contextlib.suppress(FileNotFoundError, FileConflict), self._parent(member.path, create=False) as folder:
            if _digest(name, folder) == member.digest:
                os.unlink(name, dir_fd=folder)

    def _write(self, member: Member, previous: Member | None, content: Iterable[memoryview]) -> None:
        """Write a file in one step, so that a crash leaves either version."""
        name = member.path.rpartition("/")[2]
        with self._parent(member.path, create=True) as folder:
            with contextlib.suppress(OSError):
                os.rmdir(name, dir_fd=folder)  # an empty folder that the previous version had here
            if _digest(name, folder) not in (None, member.digest, previous and previous.digest):
                raise _conflict(member.path)
            with contextlib.suppress(FileNotFoundError):
                os.unlink(_PARTIAL, dir_fd=folder)
            with closing_fd(os.open(_PARTIAL, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=folder)) as file:
                for piece in content:
                    write_all(file, piece)
                if self.modified_ms is not None and self.modified_ms / 1000 < os.fstat(file).st_mtime:
                    os.utime(file, ns=(self.modified_ms * 1_000_000,) * 2)
                _date_after(file, name, folder)
                self._hand_over(file, executable=member.executable)
            os.rename(_PARTIAL, name, src_dir_fd=folder, dst_dir_fd=folder)

    @contextlib.contextmanager
    def _parent(self, path: str, *, create: bool) -> Iterator[int]:
        """Yield the descriptor of the folder that holds a path. Raises FileConflict if something else is in the way."""
        with contextlib.ExitStack() as opened:
            folder = opened.enter_context(closing_fd(os.open(self.folder, _FOLDER_FLAGS)))
            for name in path.split("/")[:-1]:
                is_new = create and _make_folder(name, folder)
                if not stat.S_ISDIR(os.lstat(name, dir_fd=folder).st_mode):
                    raise _conflict(path)
                folder = opened.enter_context(closing_fd(os.open(name, _FOLDER_FLAGS, dir_fd=folder)))
                if is_new:
                    self._hand_over(folder, executable=True)
            yield folder

    def _hand_over(self, descriptor: int, *, executable: bool) -> None:
        """Let the run's tasks change a file or folder. The folder above the workdir keeps other users out."""
        mode = 0o777 if self.any_user else 0o755
        os.fchmod(descriptor, mode if executable else mode & ~0o111)
        if self.owner is not None:
            with contextlib.suppress(PermissionError):  # an agent that only starts containers needs no privileges
                os.fchown(descriptor, *self.owner)


def _make_folder(name: str, parent: int) -> bool:
    """Create a folder unless the name is taken. Return whether it was created."""
    try:
        os.mkdir(name, dir_fd=parent)
    except FileExistsError:
        return False
    return True


def _date_after(file: int, replaced: str, folder: int) -> None:
    """Give a new file a later second than the one that it replaces, if any.

    Python compares only the size and whole seconds, so it could otherwise run the bytecode of the replaced version.
    """
    with contextlib.suppress(FileNotFoundError):
        earliest_s = int(os.lstat(replaced, dir_fd=folder).st_mtime) + 1
        if os.fstat(file).st_mtime < earliest_s:
            os.utime(file, (earliest_s, earliest_s))


def _digest(name: str, folder: int) -> str | None:
    """Return the SHA-256 of a file, or None if nothing has that name."""
    try:
        descriptor = open_if(lambda status: stat.S_ISREG(status.st_mode), name, folder)
    except FileNotFoundError:
        return None
    except PermissionError:
        return _NOT_A_FILE
    if descriptor is None:
        return _NOT_A_FILE
    with os.fdopen(descriptor, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _conflict(path: str) -> FileConflict:
    return FileConflict(f"the job has a new version of {path}, but an earlier step changed that path in the workdir")
