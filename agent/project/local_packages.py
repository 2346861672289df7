"""The local packages of a project: the uv workspace members and path dependencies that its tasks install.

The import at apply and the tasks both install them from the same uploaded files. The agent finds their code in that
upload (`FileSet.package_roots`).
"""

from __future__ import annotations

import glob
import re
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from posixpath import join, normpath
from typing import Any, Final

MANIFEST: Final = "pyproject.toml"
_REQUIREMENT: Final = re.compile(r"\s*([\w.-]*)(?:[^@]*@\s*file:(?:/*\$\{PROJECT_ROOT\}/)?([^\s;]+))?")
_Toml = Mapping[str, Any]


def local_packages(root: Path, declaration: _Toml, *, is_locked: bool) -> list[str]:
    """Return the paths that uv reads to install a pyproject.toml or a script block. Some may be outside the project.

    uv checks a lock file against all workspace members, but needs only the pyproject.toml of those that are not used.
    """
    members = _members(root, declaration)
    by_name = {_normalized(member.get("project", {}).get("name", "")): path for path, member in members.items()}
    shared = {name: _paths(name, source, ".", by_name) for name, source in _sources(declaration).items()}
    paths = ["."]
    for path in paths:  # grows in the loop
        package = declaration if path == "." else _manifest(root / path)
        own = {name: _paths(name, source, path, by_name) for name, source in _sources(package).items()}
        sources = shared | own if path in members else own
        for name, file in _requirements(package):
            needed = [normpath(join(path, file))] if file else sources.get(name, [])
            paths += [one for one in needed if one not in paths]
    for path, member in members.items():
        if is_locked and path not in paths:
            is_built = member.get("project", {}).get("dynamic")  # uv builds it to learn its version or dependencies
            paths.append(path if is_built else f"{path}/{MANIFEST}")
    return paths[1:]


def parent_workspace(root: Path) -> Path | None:
    """Return the folder above a project whose uv workspace has that project as a member."""
    for folder in root.parents:
        if manifest := _manifest(folder):  # uv looks no further than the nearest pyproject.toml
            with suppress(AttributeError, TypeError):  # a value has the wrong type, so uv cannot use it either
                return folder if root.relative_to(folder).as_posix() in _members(folder, manifest) else None
    return None


def _members(root: Path, declaration: _Toml) -> dict[str, _Toml]:
    """Return the pyproject.toml of each workspace member, by its folder."""
    workspace = declaration.get("tool", {}).get("uv", {}).get("workspace", {})

    def matches(key: str) -> set[str]:
        return {Path(path).as_posix() for one in workspace.get(key, ()) for path in glob.glob(one, root_dir=root)}  # noqa: PTH207

    folders = sorted(matches("members") - matches("exclude"))
    return {folder: manifest for folder in folders if (manifest := _manifest(root / folder))}


def _manifest(folder: Path) -> _Toml:
    with suppress(OSError, ValueError):  # a wheel has none, and uv reports an invalid one
        return tomllib.loads((folder / MANIFEST).read_text("utf-8"))
    return {}


def _requirements(package: _Toml) -> Iterator[tuple[str, str | None]]:
    """Yield each requirement's name, and its path if it has a `file:` URL. uv resolves all extras and groups."""
    project = package.get("project", package)
    groups = [*project.get("optional-dependencies", {}).values(), *package.get("dependency-groups", {}).values()]
    development = package.get("tool", {}).get("uv", {}).get("dev-dependencies", ())
    for group in (project.get("dependencies", ()), development, *groups):
        for requirement in group:
            if isinstance(requirement, str) and (found := _REQUIREMENT.match(requirement)):
                yield _normalized(found[1]), found[2]


def _sources(package: _Toml) -> _Toml:
    sources = package.get("tool", {}).get("uv", {}).get("sources", {})
    return {_normalized(name): source for name, source in sources.items()}


def _paths(name: str, source: Any, folder: str, members: Mapping[str, str]) -> list[str]:
    """Return the local paths in an entry of `tool.uv.sources`, which can have one alternative for each platform."""
    alternatives = source if isinstance(source, list) else [source]
    if name in members and any(one.get("workspace") for one in alternatives):
        return [members[name]]
    return [normpath(join(folder, one["path"])) for one in alternatives if "path" in one]


def _normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()
