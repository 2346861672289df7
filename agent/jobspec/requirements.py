"""How the file that `requirements` names travels with a job (docs/design/tasks.md#packages-of-commands).

Each named path gets an archive of its own, which is stored beside those of the job's `files`. It has the files that the
installation reads, laid out as in the project, in a hidden folder of `in/`. They therefore collide neither with `files`
and assets, nor with those of another step.
"""

from __future__ import annotations

from collections.abc import Mapping
from posixpath import basename
from typing import Final

from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.package_assets import CONSTRAINTS_ASSET, PINS_ASSET, PIPENV, POETRY, REQUIREMENTS_FOLDER

_PREFIX: Final = f"{REQUIREMENTS_FOLDER}/"
_SUFFIX: Final = ".d"  # uv would try to read a folder named pyproject.toml


def entry_for(path: str) -> str:
    """Return the entry of a requirements file's archive, which is also its folder below `in/`."""
    return _PREFIX + path + _SUFFIX


def requirements_in(entry: str) -> str:
    """Return the requirements file that an entry is for, or "" if it is an entry of `files`."""
    return entry.removeprefix(_PREFIX).removesuffix(_SUFFIX) if entry.startswith(_PREFIX) else ""


def requirements_keys(job: JobSpec) -> dict[str, str]:
    """Return the entries that a job's `requirements` need, each with the first key that names its file."""
    keys: dict[str, str] = {}
    for path, spec in written_instances(job):
        if spec.requirements:
            keys.setdefault(entry_for(spec.requirements), f"{path}.requirements")
    return keys


def without_requirements[T](archives: Mapping[str, T]) -> dict[str, T]:
    """Return only the archives of a job's `files`."""
    return {entry: archive for entry, archive in archives.items() if not requirements_in(entry)}


def archives_for[T](spec: TaskSpec | HookSpec, archives: Mapping[str, T]) -> dict[str, T]:
    """Return the archives that an instance gets: the job's `files`, and its own requirements."""
    return {entry: one for entry, one in archives.items() if requirements_in(entry) in ("", spec.requirements)}


def installed_file(path: str) -> str:
    """Return the file in an archive from which uv installs. Apply converts the lock files that uv cannot read."""
    return PINS_ASSET if basename(path) in (PIPENV, POETRY) else path


def declarations(job: JobSpec) -> set[str]:
    """Return the paths below `in/` of a job's requirements files, and of those that are generated from them."""
    return {
        f"{entry}/{name}"
        for entry in requirements_keys(job)
        for name in (installed_file(requirements_in(entry)), CONSTRAINTS_ASSET)
    }
