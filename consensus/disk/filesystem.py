"""File system access of the log: its interface, the real implementation, and the conversion of errors.

All access goes through `FileSystem`, so that tests can use a disk that loses, tears and refuses writes on purpose.
"""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Protocol, Self, TypeVar

from consensus.errors import LogFailed, LogFull, LogLocked

TEMPORARY: Final = ".tmp"  # suffix of an unfinished file's name

_T = TypeVar("_T")
_ZEROS_BYTES: Final = 1024 * 1024
_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


class Closeable(ABC):
    """An object with a file. It is closed at the end of a `with` block."""

    __slots__ = ()

    @abstractmethod
    def close(self) -> None:
        """Close the file. Idempotent."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class FileSystem(Protocol):
    """The operations that the log needs from an operating system. Files are small integers; errors are OSError."""

    def make_directory(self, path: Path) -> None:
        """Create `path` and its missing parents, durably."""

    def lock(self, path: Path) -> int:
        """Lock `path`, created if missing, until `close`. Raises BlockingIOError if another process has the lock."""

    def open(self, path: Path, *, create: bool = False, write: bool = True) -> int:
        """Open for reading, and with `write` also for writing. `create` creates the file or empties an existing one."""

    def close(self, file: int) -> None:
        """Close the file, and release a lock on it."""

    def size(self, file: int) -> int:
        """Return the length in bytes."""

    def pwrite(self, file: int, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`, or raise."""

    def pread(self, file: int, length: int, offset: int) -> bytes:
        """Return up to `length` bytes from `offset`; fewer only at the end of the file."""

    def fallocate(self, file: int, length: int) -> None:
        """Reserve space for `length` bytes, so that writes within them cannot run out of it."""

    def fdatasync(self, file: int) -> None:
        """Return when the file's data, and the metadata needed to read them, are on the disk."""

    def fsync_dir(self, path: Path) -> None:
        """Return when the entries of the directory `path` are on the disk."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file atomically, replacing an existing target."""

    def unlink(self, path: Path) -> None:
        """Delete a file."""

    def listdir(self, path: Path) -> list[str]:
        """Return the names in a directory."""

    def random(self, length: int) -> bytes:
        """Return random bytes, for the log's own id."""


class RealFileSystem:
    """The operating system's file system."""

    def make_directory(self, path: Path) -> None:
        if path.is_dir():
            return
        self.make_directory(path.parent)
        path.mkdir(mode=0o700, exist_ok=True)
        self.fsync_dir(path.parent)

    def lock(self, path: Path) -> int:
        file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(file)
            raise
        return file

    def open(self, path: Path, *, create: bool = False, write: bool = True) -> int:
        flags = (os.O_RDWR if write else os.O_RDONLY) | os.O_CLOEXEC | (os.O_CREAT | os.O_TRUNC if create else 0)
        return os.open(path, flags, 0o600)

    def close(self, file: int) -> None:
        os.close(file)

    def size(self, file: int) -> int:
        return os.fstat(file).st_size

    def pwrite(self, file: int, data: bytes, offset: int) -> None:
        written = os.pwrite(file, data, offset)
        while written < len(data):
            written += os.pwrite(file, memoryview(data)[written:], offset + written)

    def pread(self, file: int, length: int, offset: int) -> bytes:
        data = os.pread(file, length, offset)
        while len(data) < length and (more := os.pread(file, length - len(data), offset + len(data))):
            data += more
        return data

    def fallocate(self, file: int, length: int) -> None:
        if sys.platform == "linux":
            os.posix_fallocate(file, 0, length)
        else:
            for offset in range(self.size(file), length, _ZEROS_BYTES):
                self.pwrite(file, bytes(min(_ZEROS_BYTES, length - offset)), offset)

    def fdatasync(self, file: int) -> None:
        if sys.platform == "darwin":
            try:
                fcntl.fcntl(file, fcntl.F_FULLFSYNC)  # fsync leaves the data in the cache of the drive
            except OSError as error:
                if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):  # of network volumes
                    raise
                os.fsync(file)
        else:
            os.fdatasync(file)

    def fsync_dir(self, path: Path) -> None:
        directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)

    def rename(self, source: Path, target: Path) -> None:
        source.replace(target)

    def unlink(self, path: Path) -> None:
        path.unlink()

    def listdir(self, path: Path) -> list[str]:
        return os.listdir(path)  # noqa: PTH208  names are needed, not paths

    def random(self, length: int) -> bytes:
        return os.urandom(length)


REAL: Final = RealFileSystem()


class LogDisk:
    """A `FileSystem` that raises the log's own errors, and refuses every operation after a failure.

    After a failed fsync the kernel may mark pages as clean that never reached the disk. A second fsync would then
    succeed without having written them (Rebello et al., "Can applications recover from fsync failures?", ATC 2020).
    """

    def __init__(self, io: FileSystem) -> None:
        self._io = io
        self._failure: str | None = None
        self._paths: dict[int, Path] = {}

    @property
    def failed(self) -> bool:
        """True once a write, sync or read has failed."""
        return self._failure is not None

    def check(self) -> None:
        """Raise LogFailed once the disk has failed."""
        if self._failure is not None:
            raise LogFailed(self._failure)

    def _call(self, what: str, path: Path, operation: Callable[..., _T], *arguments: Any, fatal: bool = False) -> _T:
        self.check()
        try:
            return operation(*arguments)
        except FileNotFoundError:
            raise  # a missing file is a valid result, which the caller interprets
        except OSError as error:
            if error.errno in _FULL and not fatal:
                raise LogFull(
                    f"{path}: no space left to {what}. Free some space on this file system; nothing was lost."
                ) from error
            self._failure = (
                f"{path}: could not {what}: {error.strerror or error}. The log accepts no more writes. "
                "Whether the last writes were stored is unknown. Check the disk, then start the agent again."
            )
            raise LogFailed(self._failure) from error

    def make_directory(self, path: Path) -> None:
        """Create a directory and its parents, durably."""
        self._call("create the directory", path, self._io.make_directory, path)

    def lock(self, path: Path) -> int:
        """Lock `path`. Raises LogLocked."""
        try:
            return self._open("lock", path, lambda: self._io.lock(path))
        except LogFailed as error:
            if isinstance(error.__cause__, BlockingIOError):
                raise LogLocked(
                    f"{path.parent}: another process holds {path.name}, probably a running agent. "
                    "Stop it, or use another directory for this one."
                ) from error
            raise

    def open(self, path: Path, *, create: bool = False, write: bool = True) -> int:
        """Open a file; `create` creates or empties it. Raises FileNotFoundError, LogFull, LogFailed."""
        return self._open("open", path, lambda: self._io.open(path, create=create, write=write))

    @contextmanager
    def opened(self, path: Path, *, write: bool = False) -> Iterator[int]:
        """Open a file for the duration of a block. Raises the same errors as `open`."""
        file = self.open(path, write=write)
        try:
            yield file
        finally:
            self.close(file)

    def _open(self, what: str, path: Path, operation: Callable[[], int]) -> int:
        file = self._call(what, path, operation)
        self._paths[file] = path
        return file

    def close(self, file: int) -> None:
        """Close a file, also after a failure: nothing durable depends on it."""
        del self._paths[file]
        self._io.close(file)

    def size(self, file: int) -> int:
        """Return the length in bytes."""
        return self._call("stat", self._paths[file], self._io.size, file)

    def pwrite(self, file: int, data: bytes, offset: int, *, fatal: bool = False) -> None:
        """Write all data. Raises LogFull, LogFailed; with `fatal` every error is LogFailed."""
        what = f"write {len(data)} bytes at {offset}"
        self._call(what, self._paths[file], self._io.pwrite, file, data, offset, fatal=fatal)

    def pread(self, file: int, length: int, offset: int) -> bytes:
        """Read up to `length` bytes."""
        return self._call("read", self._paths[file], self._io.pread, file, length, offset)

    def fallocate(self, file: int, length: int) -> None:
        """Reserve space. Raises LogFull, LogFailed."""
        self._call(f"reserve {length} bytes", self._paths[file], self._io.fallocate, file, length)

    def fdatasync(self, file: int) -> None:
        """Make a file durable. Every error is LogFailed, even a full disk, because the pages are lost."""
        self._call("sync", self._paths[file], self._io.fdatasync, file, fatal=True)

    def fsync_dir(self, path: Path) -> None:
        """Make the entries of a directory durable. Every error is LogFailed."""
        self._call("sync the directory", path, self._io.fsync_dir, path, fatal=True)

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file."""
        self._call(f"rename {source.name}", target, self._io.rename, source, target)

    def unlink(self, path: Path) -> None:
        """Delete a file."""
        self._call("remove", path, self._io.unlink, path)

    def discard(self, path: Path) -> None:
        """Delete an unneeded file, if it exists. A disk too full even for that keeps it."""
        with suppress(FileNotFoundError, LogFull):
            self.unlink(path)

    def listdir(self, path: Path) -> list[str]:
        """Return the names in a directory, sorted."""
        return sorted(self._call("list", path, self._io.listdir, path))

    def random(self, length: int) -> bytes:
        """Return random bytes."""
        return self._io.random(length)

    def publish(self, path: Path, chunks: Iterable[bytes], reserve: int = 0) -> int:
        """Create a file completely or not at all: write a temporary file, sync, rename. Returns its size in bytes.

        reserve: bytes to reserve first. Raises LogFull, LogFailed, and any error of `chunks`.
        """
        temporary = path.with_name(path.name + TEMPORARY)
        file = self.open(temporary, create=True)
        try:
            size = 0
            if reserve:
                self.fallocate(file, reserve)
            for chunk in chunks:
                self.pwrite(file, chunk, size)
                size += len(chunk)
            self.fdatasync(file)
            self.rename(temporary, path)
        except BaseException:
            if not self.failed:
                self.discard(temporary)  # a full disk needs its space
            raise
        finally:
            self.close(file)
        self.fsync_dir(path.parent)
        return size
