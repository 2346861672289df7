"""The entries of the job key `files`: where each starts, and where it arrives below `in/`.

An entry starts at the project's folder, or with `./` at the job's. The rest of it is its place below `in/`.
"""

from __future__ import annotations

from typing import Final

from agent.jobspec.limits import leaves_folder, name_problem
from agent.jobspec.package_assets import REQUIREMENTS_FOLDER
from agent.jobspec.yaml_document import shorten

KEY: Final = "files"
OF_JOB: Final = "./"
WHOLE_PROJECT: Final = "."
IMPLIED_PROJECT: Final = "(project)"
"""The same files for a job that has no `files` key. Its author has not chosen them, so viewers cannot read any."""


def normal_entry(text: str) -> str:
    """Return an entry without needless slashes and dots. Raises ValueError if it is not a path in the project."""
    place = "/".join(part for part in text.split("/") if part not in ("", "."))
    if not text.strip() or text.startswith("/") or (place and leaves_folder(place)):
        raise ValueError(
            f"expected a path in the project, got {shorten(text)}; use a path without '..', relative to the project "
            f"or, with a {OF_JOB} prefix, to the job's folder"
        )
    if place.partition("/")[0] == REQUIREMENTS_FOLDER:
        raise ValueError(f"{REQUIREMENTS_FOLDER} is reserved; rename the folder")
    if place and (message := name_problem(place)):
        raise ValueError(f"{shorten(text)} {message}")
    return f"{OF_JOB}{place}" if text.startswith(OF_JOB) else place or WHOLE_PROJECT


def place_of(entry: str) -> str:
    """Return the path below `in/` at which an entry arrives. "" is `in/` itself."""
    return "" if is_project(entry) else entry.removeprefix(OF_JOB)


def is_project(entry: str) -> bool:
    """Return whether an entry stands for the whole project."""
    return entry in (WHOLE_PROJECT, IMPLIED_PROJECT)
