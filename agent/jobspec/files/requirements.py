"""The reader of the `requirements` key, which names the file with a shell command's Python packages."""

from __future__ import annotations

from posixpath import dirname, join, normpath
from typing import Final

from msgspec import UNSET, UnsetType

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.limits import leaves_folder, name_problem
from agent.jobspec.package_assets import REQUIREMENTS_FOLDER
from agent.jobspec.yaml_document import shorten

KEY: Final = "requirements"


def read_requirements(reader: Reader) -> str | UnsetType:
    """Return the path from the project's folder. An empty string overrides an inherited path, and gives UNSET."""
    text = reader.string(KEY, "", expected="the path of a requirements file or lock file").strip()
    if not text:
        return UNSET
    own_folder = dirname(reader.position(KEY).file)
    return reader.converted(KEY, lambda: _normal_path(text, own_folder)) or UNSET


def _normal_path(text: str, own_folder: str) -> str:
    """Return a path without needless slashes and dots. own_folder: that of the file with the key. Raises ValueError."""
    if "{{" in text:
        raise ValueError("cannot be a template, because the file is uploaded when the job is applied; write its path")
    if leaves_folder(text):
        raise ValueError(f"expected a file in the project, got {shorten(text)}; use a relative path without '..'")
    if normpath(text).partition("/")[0] == REQUIREMENTS_FOLDER:
        raise ValueError(f"{REQUIREMENTS_FOLDER} is reserved; rename the folder")
    if message := name_problem(text):
        raise ValueError(f"{shorten(text)} {message}")
    if own_folder and text.startswith("./"):  # in `files`, this prefix means the job's folder
        path = normpath(join(own_folder, text))
        raise ValueError(f"is relative to the project file, so `./` is ambiguous; write the whole path, such as {path}")
    return normpath(text)
