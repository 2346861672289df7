"""The results of checks."""

from __future__ import annotations

import os
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path


class Level(StrEnum):
    """How serious a finding is."""

    ERROR = "error"  # the settings cannot be used
    WARNING = "warning"  # something would fail on this host, as it is now
    NOTE = "note"  # everything works, with a restriction


@dataclass(frozen=True, slots=True)
class Finding:
    """One result of a check. where: the setting, file or limit. message: what is wrong and what to do."""

    where: str
    message: str
    level: Level = Level.WARNING


def nearest_existing(path: Path) -> Path:
    """Return the path itself if it exists, else the nearest folder above it that does."""
    return next(one for one in (path.absolute(), *path.absolute().parents) if os.access(one, os.F_OK))


def unwritable(folder: Path) -> str:
    """Return why this user cannot create files in a folder, or create the folder; "" if that is possible."""
    existing = nearest_existing(folder)
    if not existing.is_dir():
        return f"{existing} is not a directory; choose another path"
    if os.statvfs(existing).f_flag & os.ST_RDONLY:
        return f"{existing} is read-only; choose another path, or allow writing (systemd: ReadWritePaths=)"
    if not os.access(existing, os.W_OK | os.X_OK):
        return f"user {os.geteuid()} cannot write to {existing}; run as root: install -d -o {os.geteuid()} {folder}"
    return ""
