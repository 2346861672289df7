"""The originals of artifacts that were withheld because of a secret. Only the agent's user can read them."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from agent.util.files import remove_tree

ATTEMPTS_MAX: Final = 10  # whose originals an agent keeps (P12)


class Originals:
    """The folder with the originals of one agent."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._lock = threading.Lock()  # attempts are packed in several threads

    def folder_of(self, attempt_name: str) -> Path:
        """Return the folder of an attempt, which exists only if it has an original."""
        return self._root / attempt_name

    def keep(self, attempt_name: str, path: str, pieces: Iterable[bytes]) -> None:
        """Save a file, and delete those of the oldest attempts. Blocks; raises OSError."""
        file = self.folder_of(attempt_name) / path
        with self._lock:
            self._root.mkdir(mode=0o700, exist_ok=True)
            others = (folder for folder in self._root.iterdir() if folder.name != attempt_name)
            newest_first = sorted(others, key=lambda folder: folder.stat().st_mtime_ns, reverse=True)
            for folder in newest_first[ATTEMPTS_MAX - 1 :]:
                remove_tree(folder)
            file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("wb") as original:
            original.writelines(pieces)
