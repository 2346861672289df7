"""Finds each task's own shell script, and checks for `artifacts` that only another task writes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from agent.jobspec.bundle import Place, place_of
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, StepSpec, TaskSpec
from agent.jobspec.shell.shebang import is_shell_script
from agent.jobspec.workdir import supports_workdir

_WRITES_NOTHING: Final = re.compile(r"(\s*(true|:|echo|printf|ls|cat|exit)\b[^;\n|&>`(]*[;\n]?|\s*:[;\n]?)*+\s*")


def unseen_artifacts(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each step or hook whose `artifacts` name files that an earlier instance writes."""
    for path, spec in written_instances(code.job):
        if not (spec.artifacts and _follows_others(code, spec) and supports_workdir(code.bundle.plugins[spec.name])):
            continue
        script = code.own_script(spec)[1]
        writes_nothing = bool(script) and bool(_WRITES_NOTHING.fullmatch(re.sub(r"(?m)^[ \t]*#.*", "", script)))
        others = "\n".join(_source_of(code, other) for _path, other in written_instances(code.job) if other is not spec)
        for pattern in spec.artifacts:
            literal = max(re.split(r"\[.*?\]|[*?/]", pattern), key=len)
            if writes_nothing or (literal in others and literal not in _source_of(code, spec)):
                message = f"{pattern} will match nothing, because a step or hook keeps only the files that it writes"
                hint = "move the pattern to the job's own `artifacts`, which are also kept after a failure"
                yield warning_of(Check.UNSEEN_ARTIFACTS, f"{path}.artifacts", message, hint)


def _follows_others(code: JobCode, spec: TaskSpec | HookSpec) -> bool:
    if isinstance(spec, HookSpec):
        return place_of(spec, code.bundle.plugins[spec.name]) not in (Place.SETUP, Place.PRE)
    return isinstance(spec, StepSpec) and bool(spec.after)


def _source_of(code: JobCode, spec: TaskSpec | HookSpec) -> str:
    """Return all text that may name the files which an instance writes."""
    files = dict.fromkeys(part.file for part in code.parts_run_by(spec))
    texts = (code.scripts.texts.get(file, "") for file in files)
    return "\n".join((*spec.config.values(), *(spec.env or {}).values(), *texts))


def shell_scripts(code: JobCode) -> Iterator[tuple[str, TaskSpec | HookSpec, str, str]]:
    """Yield each instance that has a shell script: its path, its spec, and the script's name and text."""
    for path, spec in written_instances(code.job):
        name, text = code.own_script(spec)
        if text and is_shell_script(text):
            yield path, spec, name, text


def script_key_of(code: JobCode, path: str, spec: TaskSpec | HookSpec) -> str:
    """Return the key at which a problem in an instance's script is reported."""
    key = code.bundle.plugins[spec.name].script_key
    return f"{path}.config.{key}" if key in spec.config else path
