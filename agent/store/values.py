"""The files of large values on this agent's disk (docs/design/values.md).

    values/ID        the file of a value, as its task has written it
    values/ID.json   its `Held`. It is written last and deleted first, so a file without it is incomplete

All methods block, and raise OSError.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from agent.util.files import write_whole
from agent.util.value_file import PIECE_BYTES, Held


class ValueStore:
    """The folder `values/`. It is created for the first value."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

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

    def append(self, value_id: str, piece: bytes) -> str:
        """Add a piece to an incomplete value, and return its hash."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        with (self._folder / value_id).open("ab") as file:
            file.write(piece)
        return hashlib.sha256(piece).hexdigest()

    def complete(self, held: Held) -> None:
        """Make a value durable."""
        with (self._folder / held.id).open("rb") as file:
            os.fsync(file.fileno())
        write_whole(self._folder / f"{held.id}.json", msgspec.json.encode(held).decode(), replace=True)

    def read(self, value_id: str, offset: int, size: int) -> bytes:
        """Return a range of a value, unchecked."""
        with (self._folder / value_id).open("rb") as file:
            file.seek(offset)
            return file.read(size)

    def piece(self, held: Held, number: int) -> bytes | None:
        """Return a piece of a value; None if it is damaged (P9)."""
        data = self.read(held.id, number * PIECE_BYTES, PIECE_BYTES)
        return data if hashlib.sha256(data).hexdigest() == held.pieces[number] else None

    def remove(self, value_ids: Iterable[str]) -> None:
        """Delete values."""
        for value_id in value_ids:
            for name in (f"{value_id}.json", value_id):
                (self._folder / name).unlink(missing_ok=True)
