"""The check for scripts that expect to start in a Git checkout, which a task's folder is not."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final

from agent.jobspec.bundle import executor_of
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.script_parts import Part
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.workdir import supports_workdir

_NEEDS_REPOSITORY: Final = re.compile(
    r"(?:^|[;&|(`!]|\b(?:if|then|do|else))[ \t]{0,40}git\s+"
    r"(log|describe|rev-parse|rev-list|show|status|diff(?!.{0,200}--no-index)|ls-files|branch|add|commit|push|pull|fetch|tag)\b",
    re.MULTILINE,
)
_FINDS_REPOSITORY: Final = re.compile(
    r"\bgit\s+(?:clone|init)\b|\bgh\s+repo\s+clone\b|\bGIT_DIR\b"
    r"""|\b(?:cd|pushd) +"?(?:[/~]|\$(?!\(dirname|\{0))"""  # not to the script's own folder
)
_ENTERS_FOLDER: Final = re.compile(r"""\b(?:cd|pushd) +["']?(?:\./)?(\w[\w./-]*)""")


def missing_repository(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each local task that runs Git in its own folder, unless the job may have a repository."""
    parts: dict[str, list[Part]] = {}
    for path, spec in written_instances(code.job):
        is_local = supports_workdir(code.bundle.plugins[spec.name]) and executor_of(code.bundle, spec) == "process"
        if is_local and "GIT_DIR" not in written_config(code.job, spec) and code.may_mention(spec, "git"):
            parts[path] = code.parts_run_by(spec)
    if any(_may_find_repository(code, part) for some in parts.values() for part in some):
        return
    for path, some in parts.items():
        for part in some:
            if command := _NEEDS_REPOSITORY.search(part.commands):
                message = f"{part.file} runs `git {command[1]}`, but a task's folder is not a Git repository"
                hint = "clone the repository first, or name a checkout on the agent's host with `git -C PATH`"
                yield warning_of(Check.MISSING_REPOSITORY, path, message, hint)


def _may_find_repository(code: JobCode, part: Part) -> bool:
    folders = (f"/{posixpath.normpath(folder)}/" for folder in _ENTERS_FOLDER.findall(part.commands))
    paths = (*code.file_paths, *code.asset_paths)
    if any(all(folder not in f"/{path}" for path in paths) for folder in folders):  # it may be a kept clone
        return True
    return bool(_FINDS_REPOSITORY.search(part.commands)) or not part.names.isdisjoint({"chdir", "cwd", "clone_from"})
