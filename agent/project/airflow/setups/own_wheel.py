"""The wheel that a Dockerfile builds from the project itself, and then installs."""

from __future__ import annotations

import posixpath
import re
from fnmatch import fnmatchcase
from typing import Final

from agent.project.airflow.setups.repository import joined
from agent.project.airflow.setups.setup import Mount, Setup
from agent.project.airflow.yaml_texts import mapping, sequence

_BUILD: Final = re.compile(
    r"(?m)^[^#\n]*(\b(poetry|uv|pdm|hatch|flit) build\b|-m build\b|\bpip wheel .*(?<= )\.(\s|$))"
)


def take_own_wheel(setup: Setup, path: str) -> str:
    """Give tasks the code of a wheel such as `dist/*.whl`, and return the pyproject.toml that names its packages.

    Return "" if the path is no wheel that the Dockerfile builds from the project.
    """
    repository = setup.repository
    if not path.endswith(".whl") or not _BUILD.search(repository.searched(setup.dockerfile)):
        return ""
    file = joined(setup.context, "pyproject.toml")
    tables = repository.toml(file)
    poetry = mapping(mapping(tables.get("tool")).get("poetry"))
    name = mapping(tables.get("project")).get("name") or poetry.get("name") or ""
    module = re.sub(r"[-_.]+", "_", str(name)).lower()
    if not module or not _can_name(path, module):
        return ""
    named = [mapping(entry) for entry in sequence(poetry.get("packages"))]
    folders = [joined(str(entry.get("from", ".")), str(entry.get("include"))) for entry in named]
    _mount_code(setup, folders or [module, f"src/{module}"])
    return file


def _can_name(path: str, module: str) -> bool:
    """Return whether a path, such as `dist/shop-*.whl`, can stand for the wheel of a package."""
    pattern = posixpath.basename(path).removesuffix(".whl").partition("-")[0]
    return fnmatchcase(module, pattern.lower())


def _mount_code(setup: Setup, folders: list[str]) -> None:
    """Let tasks import the folders of the wheel. They are not installed, because they change with each apply."""
    sources = [joined(setup.context, folder) for folder in folders]
    sources = list(filter(setup.repository.has_python, sources))
    if not sources:
        setup.note("cannot find the source of the project's own wheel; add its folder to airflow.mounts and PYTHONPATH")
        return
    setup.own_code = f"{setup.home}/own-wheel"
    for source in sources:
        setup.copies.append(Mount(source, joined(setup.own_code, posixpath.basename(source))))
