"""Records of removed output: which attempts, when and why. They distinguish removed logs from lost ones.

The file has lines of JSON, `[run, instance, attempt, at_ms, why]`. When it is full it is renamed, and replaces the
previous full one. So the size is limited (P12), and the records cover some hundred thousand removals.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from agent.store.errors import LogsError
from agent.util.ids import AttemptKey

FILE_BYTES_MAX: Final = 16 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Tombstone:
    """One removal. at_ms: milliseconds since the epoch. reason: for people."""

    at_ms: int
    reason: str


class LogTombstones:
    """The records in the file `path`. A record is on disk before `note` returns."""

    def __init__(self, path: Path, max_bytes: int = FILE_BYTES_MAX) -> None:
        self._path = path
        self._max_bytes = max_bytes

    @property
    def _aside(self) -> Path:
        return self._path.with_suffix(".old")

    def note(self, keys: Iterable[AttemptKey], removed: Tombstone) -> None:
        """Record logs that are about to be removed, with one sync. Raises LogsError."""
        lines = b"".join(msgspec.json.encode([*key, removed.at_ms, removed.reason]) + b"\n" for key in keys)
        try:
            if self._path.exists() and self._path.stat().st_size + len(lines) > self._max_bytes:
                self._path.replace(self._aside)
            self._path.touch(0o600)  # for its owner alone
            with self._path.open("a+b") as file:
                if file.tell() and os.pread(file.fileno(), 1, file.tell() - 1) != b"\n":
                    file.write(b"\n")  # a power cut has truncated the previous line
                file.write(lines)
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            raise LogsError(f"{self._path}: {error}; check the disk") from error

    def find(self, run_id: str, instance: str, attempt: int) -> Tombstone | None:
        """Return the last record about an attempt. Raises LogsError."""
        head = msgspec.json.encode([run_id, instance, attempt])[:-1] + b","
        found: Tombstone | None = None
        for line in self._lines():
            if line.startswith(head):
                try:
                    *_key, at_ms, reason = msgspec.json.decode(line, type=tuple[str, str, int, int, str])
                except msgspec.DecodeError:
                    continue  # truncated
                found = Tombstone(at_ms, reason)
        return found

    def _lines(self) -> Iterator[bytes]:
        for path in (self._aside, self._path):
            try:
                with path.open("rb") as file:
                    yield from file
            except FileNotFoundError:
                continue
            except OSError as error:
                raise LogsError(f"{path}: {error}; check the disk") from error
