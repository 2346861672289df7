"""Warnings about files that choose a task's packages on the user's machine, and that do not do so in a run."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from agent.jobspec.package_assets import POETRY
from agent.project.lock_files import POETRY_EXPORT
from prime._contract import CALL

_PROJECT_FILES: Final = ("pyproject.toml", "uv.lock")
_OTHER_LOCKS: Final = ("poetry.lock", "pdm.lock")
_EXPORTS: Final = {  # for each file that uv cannot read, the command that converts it
    "Pipfile": "pipenv requirements > requirements.txt",
    "Pipfile.lock": "pipenv requirements > requirements.txt",
    POETRY: POETRY_EXPORT,
    "pdm.lock": "pdm export -o requirements.txt",
}
_SCRIPT_BLOCK: Final = b"# /// script"
_DBT_LOCK: Final = "package-lock.yml"
_DBT_DECLARATIONS: Final = (_DBT_LOCK, "packages.yml", "dependencies.yml")
_CHECKOUT_S: Final = 60  # files that one command has written differ in their times by less


def package_warnings(plugin: str, config: Mapping[str, str], sent: Mapping[str, Path]) -> Iterator[tuple[str, str]]:
    """Yield the warnings for an instance of a shipped plugin, each after its config key.

    sent: the folder at which each file of `files` starts on disk, by its path below `in/`.
    """
    if config.get("INSTALL", "true").lower() == "true":
        key = "FILE" if plugin == "python" and not config.get("REQUIREMENTS") else "REQUIREMENTS"
        declaration = posixpath.normpath(config.get(key) or ("main.py" if key == "FILE" else ""))
        if export := _EXPORTS.get(posixpath.basename(declaration)):
            cure = f"run `{export}`, and name that file in REQUIREMENTS and `files`"
            yield key, f"uv cannot read {declaration}, so the task will fail; {cure}"
        elif declaration in sent:
            yield from ((key, message) for message in _of_uv(declaration, sent, is_function=CALL in config))
    if plugin == "dbt":
        named = config.get("DIR", "").strip()
        projects = [posixpath.normpath(named)] if named else [".", *sorted({path.partition("/")[0] for path in sent})]
        project = next((one for one in projects if _beside(f"{one}/", "dbt_project.yml") in sent), None)
        if project is not None:
            yield from (("DIR", message) for message in _of_dbt(f"{project}/", sent))


def lacks_packages(config: Mapping[str, str], assets: Mapping[str, bytes], sent: Mapping[str, Path]) -> bool:
    """Return whether a `python` task runs a script without saying which packages it needs. Even "" says so."""
    if config.keys() & {CALL, "REQUIREMENTS", "PACKAGES"} or config.get("INSTALL", "true").lower() != "true":
        return False
    file = config.get("FILE", "").strip() or "main.py"
    if file.startswith("-m "):
        return True
    path = posixpath.normpath(file)
    try:
        return _SCRIPT_BLOCK not in (assets[path] if path in assets else (sent[path] / path).read_bytes())
    except KeyError, OSError:  # the script is missing, which has its own warning, or a template names it
        return False


def script_paths(file: str) -> list[str]:
    """Return the paths in `in/` that the script or the module in a config FILE can have."""
    if not (file := file.strip() or "main.py").startswith("-m "):
        return [file]
    module = file.removeprefix("-m ").strip().replace(".", "/")
    return [f"{above}{module}{end}" for above in ("", "src/") for end in (".py", "/__main__.py")]


def _of_uv(declaration: str, sent: Mapping[str, Path], *, is_function: bool) -> Iterator[str]:
    base = sent[declaration]
    name = posixpath.basename(declaration)
    is_project = name in _PROJECT_FILES
    companions = _PROJECT_FILES if is_project else (f"{name}.lock",) if name.endswith(".py") else ()
    for path in (_beside(declaration, other) for other in (*companions, "uv.toml")):
        if path not in sent and os.path.isfile(f"{base}/{path}"):  # noqa: PTH113  never raises
            yield f"{path} is not uploaded with {declaration}, so package versions may differ; add it to `files`"
    if is_project and _beside(declaration, "uv.lock") not in sent:
        for path in (_beside(declaration, other) for other in _OTHER_LOCKS):
            if os.path.isfile(base / path):  # noqa: PTH113
                cure = "export it to a requirements file and set REQUIREMENTS to that file"
                if is_function and posixpath.basename(path) == POETRY:
                    cure = f"to install its locked versions, name {path} in `job.requirements` in the project file"
                yield f"uv does not read {path}; {cure}"


def _of_dbt(project: str, sent: Mapping[str, Path]) -> Iterator[str]:
    base = sent[_beside(project, "dbt_project.yml")]
    lock = _beside(project, _DBT_LOCK)
    packages = _beside(project, "dbt_packages")
    if lock not in sent and os.path.isfile(base / lock):  # noqa: PTH113
        yield (
            f"{lock} is not uploaded, so package versions may differ; remove it from .primeignore, or add it to `files`"
        )
    installed = _changed_s(base / packages)  # `dbt deps` makes the folder anew, after it has written the lock file
    if installed and any(path.startswith(f"{packages}/") for path in sent):
        files = (_beside(project, name) for name in _DBT_DECLARATIONS)
        if newer := next((path for path in files if _changed_s(base / path) > installed + _CHECKOUT_S), None):
            yield f"{newer} has changed since {packages} was installed; run `dbt deps`, and apply the job again"


def _beside(path: str, name: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), name))


def _changed_s(path: Path) -> float:
    try:
        return path.stat().st_mtime
    except OSError:
        return 0
