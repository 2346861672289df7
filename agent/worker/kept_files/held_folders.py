"""The folders of attempts whose changes could not be stored. They stay on their agent for a day."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.util.files import remove_tree

log = logging.getLogger(__name__)

KEEP_MS: Final = 24 * 60 * 60 * 1000


@dataclass(frozen=True, slots=True)
class HeldFolders:
    """root: in the agent's data directory."""

    root: Path

    def path(self, attempt: str) -> Path:
        """Return where the files of an attempt stay."""
        return self.root / attempt

    def take(self, attempt: str, sources: Iterable[Path]) -> None:
        """Move those of some files and folders that exist. Blocks, and raises nothing."""
        try:
            self.root.mkdir(mode=0o700, exist_ok=True)
            self.path(attempt).mkdir(exist_ok=True)
            for source in sources:
                with suppress(FileNotFoundError):
                    source.rename(self.path(attempt) / source.name)
        except OSError as error:
            log.warning("cannot keep the folder of an attempt", extra={"attempt": attempt, "error": str(error)})

    async def sweep(self, now_ms: int) -> None:
        """Delete the folders that are older than a day. now_ms: by this host's clock."""
        if self.root.exists():
            await asyncio.to_thread(self._sweep, now_ms)

    def _sweep(self, now_ms: int) -> None:
        for folder in self.root.iterdir():
            if folder.lstat().st_mtime * 1000 < now_ms - KEEP_MS:
                remove_tree(folder)
