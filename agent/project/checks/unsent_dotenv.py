"""The error about variables that a script gets from a `.env` file in its checkout, which prime never uploads."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.instances import written_instances
from agent.project.checks.job_scripts import code_of
from agent.project.folder import Folder, FolderJob
from agent.project.sent_files import Packed, Packer
from agent.util.text import listed

_NAMED_MAX: Final = 50  # the user must list each one
_ASSIGNMENT: Final = re.compile(r"(?m)^[ \t]*(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=")
_LOADS_DOTENV: Final = re.compile(r"(?<![\w)\]])\.env\b|dotenv")


def unsent_dotenv_warnings(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return a finding for each `.env` file in or above the job's `files` with variables that its scripts lack."""
    spec = parsed.job
    if spec is None or not spec.files:
        return []
    packed = folder.packer.pack(job.file.path, spec.files)[0]
    files = dict(_dotenv_files(folder.packer, job.file.path, packed))
    code = code_of(folder, job, spec, packed) if files else None
    scripts = _scripts_run_by(code) if code else ""
    if not _LOADS_DOTENV.search(scripts):
        return []
    configs = (written_config(spec, instance) for _path, instance in written_instances(spec))
    unset = set(re.findall(r"\w+", scripts)).difference(*configs)
    warnings = []
    for name, path in files.items():
        if missing := [variable for variable in _variables_in(path) if variable in unset]:
            message = f"{name} is never uploaded, so the job's scripts will run without {listed(missing, _NAMED_MAX)}"
            hint = f"set the values in `env`, or run `prime secret import {name}` and list the names in `secrets`"
            warning = warning_of(Check.UNSENT_DOTENV, "files", message, hint)
            warnings.append(relocate(warning, job.file.path, parsed.positions))
    return warnings


def _scripts_run_by(code: JobCode) -> str:
    """Return the text of all scripts that a job runs."""
    instances = [instance for _path, instance in written_instances(code.job)]
    files = {part.file for instance in instances for part in code.parts_run_by(instance)}
    own = (code.own_script(instance)[1] for instance in instances)
    return "\n".join((*own, *(code.scripts.texts.get(file, "") for file in files)))


def _dotenv_files(packer: Packer, job_file: str, packed: Mapping[str, Packed]) -> Iterator[tuple[str, str]]:
    """Yield each `.env` file's path from the start of its entry, and its path on this machine."""
    for entry, archive in packed.items():
        base = packer.start(job_file, entry)[0]
        for folder in ("", *sorted(archive.listing.folders)):
            name = posixpath.join(folder, ".env")
            if os.path.isfile(path := f"{base}/{name}"):  # noqa: PTH113  a `Path` costs more than the call
                yield name, path


def _variables_in(path: str) -> list[str]:
    try:
        text = Path(path).read_text(encoding="utf-8-sig", errors="replace")
    except OSError:  # it is often readable only by a service's user, and prime does not need it
        return []
    return list(dict.fromkeys(_ASSIGNMENT.findall(text)))
