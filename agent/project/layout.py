"""The names of the files and folders in a project, and the names that are almost these."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from agent.jobspec.project_files import OPTIMUS_FILE, PRIME_FILE

ENVIRONMENTS_FILE: Final = "environments.yaml"
JOB_FILE: Final = "job.yaml"
PARENT_FILE: Final = "this.yaml"
ASSETS: Final = "assets"
PLUGINS: Final = "plugins"
_ALMOST: Final = {
    **{name: re.compile(rf"{name}?", re.IGNORECASE) for name in (ASSETS, PLUGINS)},
    **{
        name: re.compile(rf"{name.removesuffix('.yaml')}(\.yaml)?( ?\(\d+\))?\.ya?ml(\.txt)? *", re.IGNORECASE)
        for name in (OPTIMUS_FILE, PRIME_FILE, JOB_FILE, PARENT_FILE)
    },
}
"""For each name that is read, the forms that browsers, editors and other systems make of it."""
_PROJECT_LINE: Final = re.compile(r"""^["']?project["']?[ \t]*:""", re.MULTILINE)
_OWN_KEY: Final = re.compile(r"""\b(project|jobs)["']?[ \t]*:""")
_OTHER_KEYS: Final = ("jobs", "namespaces", "host", "edition")  # of a prime.yaml, beside `project`
_READ_MAX: Final = 1 << 20  # characters, as in `yaml_document.TEXT_MAX`


def almost_named(directory: Path, right: str) -> list[Path]:
    """Return the files in a folder whose names are almost `right`. For folders, return folders."""
    try:
        names = sorted(os.listdir(directory))  # noqa: PTH208  a folder can have many files
    except OSError:
        return []
    found = [directory / name for name in names if name != right and _ALMOST[right].fullmatch(name)]
    return [path for path in found if path.is_dir() == (right in (ASSETS, PLUGINS))]


def find_folder(start: Path) -> Path | None:
    """Return the nearest folder with a project file, from `start` upwards."""
    start = start.resolve()
    candidates = (start, *start.parents) if start.is_dir() else start.parents
    for folder in candidates:
        if project_files(folder):
            return folder
    return None


def why_not_in_project(place: Path) -> str:
    """Return why no project was found at a resolved path or above it, and what to do."""
    folders = (place, *place.parents)
    missing = f"no {PRIME_FILE} or {OPTIMUS_FILE} was found there or in any parent folder"
    for folder in folders:
        for name in (OPTIMUS_FILE, PRIME_FILE):
            if misnamed := almost_named(folder, name):
                return f"{missing}; rename {misnamed[0]} to {name}"
        if os.path.isfile(folder / PRIME_FILE):  # noqa: PTH113  never raises
            return f"{folder / PRIME_FILE} was ignored, because {why_no_project(folder / PRIME_FILE)}"
    return f"{missing}; create one with `prime init`"


def project_files(folder: Path) -> list[str]:
    """Return the names of the project files in a folder. `load_project` rejects a folder that has both."""
    names = [OPTIMUS_FILE] if (folder / OPTIMUS_FILE).is_file() else []
    path = folder / PRIME_FILE
    if not os.path.isfile(path):  # noqa: PTH113  never raises
        return names
    if not why_no_project(path):
        return [*names, PRIME_FILE]
    return names or ([PRIME_FILE] if _is_broken_project(path) else [])


def _is_broken_project(path: Path) -> bool:
    """Return whether a prime.yaml without a readable `project` key still seems to be prime's.

    Skipping it would run the jobs of a project further up, so it counts as a project file, whose errors are reported.
    """
    from agent.jobspec.yaml_document import MappingNode, Problems, closest, compose

    try:
        text = _text_of(path)
    except OSError:
        return True
    root = compose(text, PRIME_FILE, Problems())
    if not isinstance(root, MappingNode):
        return _OWN_KEY.search(text.replace("\0", "")) is not None  # UTF-16 has a NUL beside each letter
    others = (key for key in root.entries if key not in _OTHER_KEYS and not key.startswith("x-"))
    return "jobs" in root.entries and all(closest(key, ["project"]) for key in others)


def _text_of(path: Path) -> str:
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        return file.read(_READ_MAX)


def why_no_project(path: Path) -> str:
    """Return why a prime.yaml is not a project file, or "" if it is one. Other tools' files can have that name too."""
    try:
        text = _text_of(path)
    except OSError as error:
        return f"it cannot be read: {error.strerror}"
    if _PROJECT_LINE.search(text):
        return ""  # even with a syntax error further down, which is then reported at its line
    from agent.jobspec.yaml_document import MappingNode, Problems, compose

    problems = Problems()
    root = compose(text, PRIME_FILE, problems)
    if root is None and problems.refused:
        first = problems.listed()[0]
        return f"line {first.line} has an error: {first.message}"
    entries = root.entries if isinstance(root, MappingNode) else {}
    return "" if "project" in entries else "it needs `project: NAME` at the top level"
