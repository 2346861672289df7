"""The files of large values on this agent's disk (docs/design/data.md#values).

    values/ID        the file of a value, as its task has written it
    values/ID.json   its `Held`. It is written last and deleted first, so a file without it is incomplete

All methods block, and raise OSError.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import signal
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

import msgspec
from crc32c import crc32c

from agent.util.files import closing_fd, write_whole
from agent.util.value_file import PIECE_BYTES, Held

Opener = Callable[[], IO[bytes]]  # opens the file that a task has written, for reading
_SHA256_DIGITS: Final = 64


def crc32c_of(piece: bytes) -> str:
    """Return the checksum of a piece. The Raft log has the same kind (P9)."""
    return f"{crc32c(piece):08x}"


def sha256_of(piece: bytes) -> str:
    """Return the checksum of a piece that agents up to 0.24.0 write and check."""
    return hashlib.sha256(piece).hexdigest()


def is_intact(piece: bytes, checksum: str) -> bool:
    """Return whether a piece has a checksum of either kind."""
    checksum_of = sha256_of if len(checksum) == _SHA256_DIGITS else crc32c_of
    return checksum_of(piece) == checksum


class ValueStore:
    """The folder `values/`. It is created for the first value. fsync: makes an open file or directory durable."""

    def __init__(self, folder: Path, *, fsync: Callable[[int], None] = os.fsync) -> None:
        self._folder = folder
        self._fsync = fsync
        self._is_folder_durable = False

    def load(self) -> list[Held]:
        """Return the complete values, and delete what a crash has left of others."""
        paths = {*self._folder.glob("*")}
        found = []
        for path in [path for path in paths if path.suffix == ".json"]:
            with suppress(ValueError, FileNotFoundError):
                held = msgspec.json.decode(path.read_bytes(), type=Held)
                if (file := self._folder / held.id).stat().st_size == held.size:
                    found.append(held)
                    paths -= {path, file}
        for path in filter(Path.is_file, paths):
            path.unlink()
        return found

    def disk(self) -> tuple[int, int]:
        """Return the free bytes of the disk, and its size."""
        disk = os.statvfs(self._folder if self._folder.exists() else self._folder.parent)
        return disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize

    def link(self, held: Held, opener: Opener) -> bool:
        """Make the file of an ended task an incomplete value, without a copy. Return False if it must be copied.

        Nothing may change a stored value. So the file must belong to the agent's user, have no other name, and be open
        for writing in no process. It becomes read-only.
        """
        self._folder.mkdir(mode=0o700, exist_ok=True)
        with opener() as file:
            try:
                fd = file.fileno()
                if not _is_own_with_one_name(os.fstat(fd)):
                    return False
                os.fchmod(fd, 0o400)  # first, so that no writer comes after the check
                if _may_have_writer(fd) or os.fstat(fd).st_size != held.size:
                    return False
                # By its descriptor, because its name may lead elsewhere by now. Python follows that only with a dir_fd.
                os.link(f"/proc/self/fd/{fd}", self._folder / held.id, src_dir_fd=fd)
            except OSError:  # as on another file system
                return False
        return True

    def shared(self, value_ids: Iterable[str]) -> set[str]:
        """Return the values whose file has another name, so that deleting them would free no space."""
        found = set()
        for value_id in value_ids:
            with suppress(FileNotFoundError):
                if (self._folder / value_id).stat().st_nlink > 1:
                    found.add(value_id)
        return found

    def append(self, value_id: str, piece: bytes) -> None:
        """Add a piece to an incomplete value."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        with (self._folder / value_id).open("ab") as file:
            file.write(piece)

    def complete(self, held: Held) -> None:
        """Make a value durable (P1)."""
        self._sync(self._folder / held.id)
        if not self._is_folder_durable:
            self._sync(self._folder.parent)
            self._is_folder_durable = True
        write_whole(self._folder / f"{held.id}.json", msgspec.json.encode(held).decode(), replace=True)

    def rename(self, old_id: str, held: Held) -> None:
        """Give a complete value another ID, which no value has."""
        (self._folder / f"{old_id}.json").unlink()
        (self._folder / old_id).replace(self._folder / held.id)
        self.complete(held)

    def _sync(self, path: Path) -> None:
        with closing_fd(os.open(path, os.O_RDONLY)) as fd:
            self._fsync(fd)

    def read(self, value_id: str, offset: int, size: int) -> bytes:
        """Return a range of a value, unchecked."""
        with (self._folder / value_id).open("rb") as file:
            file.seek(offset)
            return file.read(size)

    def piece(self, held: Held, number: int) -> bytes | None:
        """Return a piece of a value; None if it is damaged (P9)."""
        data = self.read(held.id, number * PIECE_BYTES, PIECE_BYTES)
        return data if is_intact(data, held.pieces[number]) else None

    def remove(self, value_ids: Iterable[str]) -> None:
        """Delete values."""
        for value_id in value_ids:
            for name in (f"{value_id}.json", value_id):
                (self._folder / name).unlink(missing_ok=True)


def _is_own_with_one_name(status: os.stat_result) -> bool:
    return status.st_uid == os.geteuid() and status.st_nlink == 1


def _may_have_writer(fd: int) -> bool:
    """Return False if no process has a file open or mapped for writing. Only then does Linux grant a read lease."""
    if sys.platform == "linux":
        with suppress(OSError):
            # A writer that came during the lease would end this process by SIGIO. SIGURG has no effect.
            fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
            return False
    return True
