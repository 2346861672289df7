"""A local file as the body of a request. It is read in pieces, and again for each host that the client tries."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from agent.client.errors import UnreadableFile
from prime._contract import VALUE_BYTES_MAX

PIECE_BYTES: Final = 256 * 1024


def problem_of(path: Path) -> str:
    """Return why a file cannot be uploaded, as the rest of a sentence about it, or ""."""
    try:
        status = path.stat()
    except OSError as error:
        return f"cannot be read: {error.strerror}"
    if stat.S_ISDIR(status.st_mode):
        return "is a folder; upload an archive of it"
    if not stat.S_ISREG(status.st_mode):
        return "is not a regular file; save its contents to a file first"
    if status.st_size > VALUE_BYTES_MAX:
        return f"has {status.st_size} bytes, and the limit for an upload is {VALUE_BYTES_MAX // 2**20} MiB"
    return "" if os.access(path, os.R_OK) else "cannot be read: Permission denied"


class FileBody:
    """The bytes of a file. on_progress: gets the number of bytes that were sent so far."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.size = path.stat().st_size
        self.on_progress: Callable[[int], None] = lambda _sent: None

    def __iter__(self) -> Iterator[bytes]:
        """Yield the pieces. If the file changes, raises UnreadableFile before an agent has all of them."""
        try:
            with self.path.open("rb") as file:
                modified_ns = os.fstat(file.fileno()).st_mtime_ns
                for offset in range(0, self.size, PIECE_BYTES):
                    piece = file.read(PIECE_BYTES)
                    status = os.fstat(file.fileno())
                    if (status.st_size, status.st_mtime_ns) != (self.size, modified_ns):
                        raise UnreadableFile(f"{self.path} changed during the upload; try again when it is complete")
                    yield piece
                    self.on_progress(offset + len(piece))
        except OSError as error:  # it must not look like a failure of the connection
            raise UnreadableFile(f"cannot read {self.path}: {error.strerror}") from error
