"""The error for a variable of an environment that nothing declares or uses. Its name is probably misspelt."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from agent.jobspec.errors import Problem
from agent.jobspec.render.launch import TASK_IMAGE
from agent.jobspec.yaml_document import closest
from agent.project.environments import read_environments
from agent.project.folder import Folder, FolderJob, entries_of, load_project


def unused_variables(folder: Folder, jobs: Sequence[FolderJob] | None, only: str = "") -> list[Problem]:
    """Return the errors. jobs: all of the folder, or None to read them if needed. only: one environment, "" = all."""
    environments = [one for name, one in read_environments(folder)[0].items() if only in ("", name) and one.variables]
    project = load_project(folder.root).project if environments and not folder.unread else None  # without their values
    if project is None:
        return []
    declared = {TASK_IMAGE, *project.config, *project.variables}
    declared |= {name for namespace in project.namespaces for name in (*namespace.config, *namespace.variables)}
    unused = {name.upper() for one in environments for name in one.variables} - {*map(str.upper, declared)}
    texts = _texts(folder, jobs)
    while unused and (text := next(texts, None)) is not None:
        names = "|".join(map(re.escape, unused))
        use = rf"""(?:\.|GLOBAL__|AIRFLOW_VAR_)({names})(?!\w)|["']({names})\\?["']"""  # in a template, or in quotes
        unused -= {"".join(found).upper() for found in re.findall(use, text, re.IGNORECASE)}
    return [
        Problem(*place, f"{one.name}.variables.{name}", _message(folder, name, declared))
        for one in environments
        for name, place in one.places.items()
        if name.upper() in unused
    ]


def _message(folder: Folder, name: str, declared: set[str]) -> str:
    near = closest(name, sorted(declared))
    cure = f"did you mean {near!r}?" if near else "correct its name, declare it there, or remove it"
    return f"{folder.project_file} does not declare this variable, and no job uses it; {cure}"


def _texts(folder: Folder, jobs: Sequence[FolderJob] | None) -> Iterator[str]:
    """Yield what can read a variable: templates first, then the code in `files`."""
    yield from (text for _path, text in folder.plugin_files)
    jobs = list(folder.jobs()) if jobs is None else jobs
    for job in jobs:
        yield from (job.file.text, *(text for _path, text in job.file.parents))
        yield from (data.decode(errors="replace") for data in job.file.assets.values())
    entries = {
        folder.packer.start(job.file.path, one): (job.file.path, one) for job in jobs for one in entries_of(job.file)
    }
    for file, entry in entries.values():
        for path in map(Path, folder.packer.paths(file, [entry])):
            if path.suffix in (".py", ".sql", ".sh") and path.is_file():
                with suppress(OSError):  # the check of `files` reports it
                    yield path.read_text(errors="replace")
