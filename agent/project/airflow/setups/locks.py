"""The versions in lock files and constraints files. A package can have several, each for some Pythons or systems."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from packaging.markers import Marker

from agent.project.airflow.setups import pip
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.versions import pins_in, requirement_of
from agent.project.airflow.yaml_texts import mapping, sequence

LOCKS: Final = ("Pipfile.lock", "pdm.lock", "pylock.toml", "poetry.lock", "uv.lock")
_LINUX: Final = {"sys_platform": "linux", "platform_system": "Linux", "os_name": "posix"}  # also from a laptop
_SELECTION: Final = re.compile(r"""extra\s*==\s*["'][^"']*["']|["'][^"']*["']\s+in\s+(extras|dependency_groups)""")
_ALWAYS: Final = "os_name == 'posix'"


class Locked(NamedTuple):
    """A version of a package. It applies if it has no markers, or if one of them holds."""

    name: str
    version: str
    markers: tuple[str, ...]


def read_lock(setup: Setup, file: str) -> list[Locked]:
    """Return the entries of a lock file or a constraints file."""
    if not file.endswith(LOCKS):
        return list(_of_requirements(line.value for line in pip.read_file(setup, file)))
    if file.endswith("Pipfile.lock"):
        return list(_of_requirements(_lines_of_pipenv(setup, file)))
    tables = setup.repository.toml(file)
    found = []
    for package in map(mapping, sequence(tables.get("package") or tables.get("packages"))):
        pins = pins_in([f"{package.get('name')}=={package.get('version')}"])
        found += [Locked(name, version, _markers(package)) for name, version in pins.items()]
    return found


def versions_for(entries: Iterable[Locked], python: str) -> dict[str, str]:
    """Return the version of each package on Linux with a Python such as `3.11`. A later entry wins."""
    environment = {**_LINUX, "python_version": python, "python_full_version": f"{python}.99"}  # its newest release
    versions = {}
    for entry in entries:
        if not entry.markers or any(_holds(marker, environment) for marker in entry.markers):
            versions[entry.name] = entry.version
    return versions


def _holds(marker: str, environment: dict[str, str]) -> bool:
    """Return whether a marker holds. Every extra and group counts as chosen, because a version installs nothing."""
    try:
        return Marker(_SELECTION.sub(_ALWAYS, marker)).evaluate(environment)
    except ValueError, KeyError:  # an unreadable marker must not cost the project its pin
        return True


def _markers(package: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the markers of an entry. uv has a list, and Poetry can have one for each group."""
    written = package.get("resolution-markers") or package.get("markers") or package.get("marker")
    if not isinstance(written, dict):
        return tuple(map(str, sequence(written)))
    has_group_without_marker = any(str(group) not in written for group in sequence(package.get("groups")))
    return () if has_group_without_marker else tuple(map(str, written.values()))


def _of_requirements(lines: Iterable[str]) -> Iterator[Locked]:
    for line in lines:
        requirement = requirement_of(line)
        markers = (str(requirement.marker),) if requirement and requirement.marker else ()
        for name, version in pins_in([line]).items():
            yield Locked(name, version, markers)


def _lines_of_pipenv(setup: Setup, file: str) -> list[str]:
    try:
        sections = mapping(json.loads(setup.repository.text(file)))
    except (ValueError, RecursionError) as error:
        setup.note(f"{file} is ignored, because it is not valid JSON: {error}")
        return []
    entries = mapping(sections.get("default"))
    return [f"{name}{mapping(entry).get('version', '')}" for name, entry in entries.items()]
