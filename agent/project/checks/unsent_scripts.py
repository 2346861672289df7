"""The warning about the scripts and inputs that a job uses in the checkout, but that its `files` do not include."""

from __future__ import annotations

import glob
import os
import posixpath
import re
from collections.abc import Collection, Iterator
from fnmatch import fnmatchcase
from typing import Final

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.mistakes.shell_parts import is_shell_script, shell_code
from agent.jobspec.editions import rules_of
from agent.jobspec.errors import Problem
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.plugin import SHELL
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.project.checks.optional_inputs import optional_inputs
from agent.project.checks.unsent_dotenv import scripts_run_by
from agent.project.folder import Folder, FolderJob
from prime._contract import CALL

# A command that starts with a relative path, or passes one to an interpreter
_RUNS_SCRIPT: Final = re.compile(
    r"(?m)(?:^|[;&|])[ \t]*(?:\w+=\S* +)*"
    r"(?:(?:python[\d.]*|bash|sh|node|ruby|perl|php|Rscript|uv run) +(?:-u +)?|(?=[\w.-]+/))"
    r"(?P<path>(?:\./)?\w[\w./-]*)(?![^\s;&|])"
)
_GETS_FILES_ELSEWHERE: Final = re.compile(r"(?<![\w./-])(cd|pushd|git|cp|ln|rsync|tar|unzip)\s")


def unsent_script_warnings(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return a warning for each script or input that exists in the project's folder, and that a run will not find."""
    spec = parsed.job
    if spec is None or not rules_of(spec).starts_beside_files:
        return []
    scripts = dict(_shell_scripts(spec))
    if any(map(_GETS_FILES_ELSEWHERE.search, scripts.values())):
        return []
    packed, errors = folder.packer.pack(job.file.path, spec.files or ())
    if errors:
        return []
    sent = {*job.file.assets, *(path for archive in packed.values() for path in archive.listing.files)}
    warnings = []
    for key, script in scripts.items():
        for path in dict.fromkeys(posixpath.normpath(found["path"]) for found in _RUNS_SCRIPT.finditer(script)):
            if path not in sent and os.path.isfile(folder.root / path):  # noqa: PTH113  never raises
                message = f"a run will not find {path}, because it gets only the job's `files`"
                hint = f"add {posixpath.dirname(path) or path} to `files`"
                warnings.append(advisory(Check.UNSENT_SCRIPT, key, message, hint))
    for path in optional_inputs(scripts_run_by(folder, job, spec, packed)) if _runs_only_scripts(spec) else ():
        if _is_left_behind(folder, path, sent):
            message = f"the job looks for {path}, but a run will not find it, because it gets only the job's `files`"
            hint = f"add {path.partition('/')[0]} to `files` unless it holds secrets, or use an absolute path"
            warnings.append(advisory(Check.UNSENT_SCRIPT, "files", message, hint))
    return [relocate(warning, job.file.path, parsed.positions) for warning in warnings]


def _runs_only_scripts(job: JobSpec) -> bool:
    """Return whether a job runs only scripts. An image has its own files, and functions often reach large libraries."""
    return all(one.name in (SHELL.name, "python") and CALL not in one.config for _place, one in written_instances(job))


def _is_left_behind(folder: Folder, pattern: str, sent: Collection[str]) -> bool:
    """Return whether a path or pattern matches something in the project's folder, and nothing that is sent."""
    if pattern.startswith("."):  # `.env` has its own check, and `.git` or `.venv` cannot be sent
        return False
    sent_pattern = pattern.replace("**/", "*")
    if any(fnmatchcase(path, sent_pattern) or path.startswith(f"{pattern}/") for path in sent):
        return False
    return any(glob.iglob(pattern, root_dir=folder.root, recursive=True))  # noqa: PTH207  `Path.glob` rejects `a**`


def _shell_scripts(job: JobSpec) -> Iterator[tuple[str, str]]:
    """Yield the key and the commands of each script in the config of a `shell` task or hook."""
    for place, instance in written_instances(job):
        script = instance.config.get(SHELL.script_key, "") if instance.name == SHELL.name else ""
        if script and is_shell_script(script):
            yield f"{place}.config.{SHELL.script_key}", shell_code(script, keep_text=False)
