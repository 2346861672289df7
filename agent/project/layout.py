"""The names of the files and folders in a project, and the names that are almost these."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

PROJECT_FILE: Final = "optimus.yaml"
ENVIRONMENTS_FILE: Final = "environments.yaml"
JOB_FILE: Final = "job.yaml"
PARENT_FILE: Final = "this.yaml"
ASSETS: Final = "assets"
PLUGINS: Final = "plugins"
_ALMOST: Final = {
    **{name: re.compile(rf"{name}?", re.IGNORECASE) for name in (ASSETS, PLUGINS)},
    **{
        name: re.compile(rf"{name.removesuffix('.yaml')}(\.yaml)?( ?\(\d+\))?\.ya?ml(\.txt)? *", re.IGNORECASE)
        for name in (PROJECT_FILE, JOB_FILE, PARENT_FILE)
    },
}
"""For each name that is read, the forms that browsers, editors and other systems make of it."""


def almost_named(directory: Path, right: str) -> list[Path]:
    """Return the files in a folder whose names are almost `right`. For folders, return folders."""
    try:
        names = sorted(os.listdir(directory))  # noqa: PTH208  a folder can have many files
    except OSError:
        return []
    found = [directory / name for name in names if name != right and _ALMOST[right].fullmatch(name)]
    return [path for path in found if path.is_dir() == (right in (ASSETS, PLUGINS))]


def find_folder(start: Path) -> Path | None:
    """Return the nearest folder with an optimus.yaml, from `start` upwards."""
    start = start.resolve()
    candidates = (start, *start.parents) if start.is_dir() else start.parents
    for folder in candidates:
        if (folder / PROJECT_FILE).is_file():
            return folder
    return None
