"""Logs to put into an archive, and what comes back from it."""

from __future__ import annotations

import hashlib
from pathlib import Path

from agent.store.archive import Archive
from executors.base import Stream
from executors.log_writer import SegmentWriter

KEY = ("r1", "shell", 1)


def write(directory: Path, text: str = "hello\n", segment_bytes: int = 1 << 20) -> Path:
    with SegmentWriter(directory, limit_bytes=1 << 30, segment_bytes=segment_bytes) as writer:
        writer.write(Stream.STDOUT, text.encode(), 1)
    return directory


def contents(directory: Path) -> dict[str, str]:
    return {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in directory.glob("*.log")}


def fetched(archive: Archive, into: Path, key: tuple[str, str, int] = KEY) -> Path | None:
    found = archive.find(key)
    if found is None:
        return None
    into.mkdir()
    archive.fetch(found, into)
    return into
