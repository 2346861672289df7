"""The checks of a task's own shell script: ignored failures, and others' artifacts."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from agent.jobspec.bundle import Place, place_of
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.shell_parts import is_shell_script, shell_code
from agent.jobspec.errors import Problem
from agent.jobspec.files.plugin import SHELL
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, StepSpec, TaskSpec
from agent.jobspec.workdir import supports_workdir

_HANDLES_FAILURES: Final = re.compile(r"\bset\s+([-+]\w*\s+)*[-+]\w*e|errexit|\$\{?\?|\btrap\b.{0,200}\bERR\b")
# A whole unindented line that runs a program which does a job's real work. With a pipe or a list, `set -e` is no cure.
_WORK: Final = re.compile(
    r"(?:\w+=\S* +)*(?P<program>(?:python[\d.]*|bash|sh|node|ruby|perl|php|Rscript|java|uv|poetry|make|dbt|psql|mysql"
    r"|sqlite3|duckdb|pg_dump|mysqldump|bq|curl|wget|aws|gsutil|gcloud|rclone|rsync|scp|sftp|spark-submit"
    r"|[\w./-]+\.(?:sh|py))(?!\S))(?:[^|&;]|>&)*"
)
# Before `&&`, these are not meant as conditions, unlike `grep`, `git diff` or `git commit`.
_MOVES_FILES: Final = re.compile(
    r"(?P<program>cp|mv|tar|zip|unzip|gzip|gunzip|git(?= +(?:-C +\S* +)?(?:clone|fetch|pull|push)\b))(?!\S)[^|]*"
)
_DECIDES_ITSELF: Final = re.compile(r"\bset\s+\+\w*e|\$\{?\?")
_IS_CONDITIONAL: Final = re.compile(r"^\s|^(if|elif|while|until)\b|\|\||[;()]|\b(exit|break|continue|return)\b")
_CONTINUATION: Final = re.compile(r"(?:(?<=&&)|(?<=\|))[ \t]*\n")
_NOT_COMMANDS: Final = frozenset({"", "fi", "done", "esac", "else", "}", ")", "exit"})
_WRITES_NOTHING: Final = re.compile(r"(\s*(true|:|echo|printf|ls|cat|exit)\b[^;\n|&>`(]*[;\n]?|\s*:[;\n]?)*+\s*")


def ignored_failures(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each script that goes on after one of its programs fails, and may then succeed."""
    for path, spec, name, text in shell_scripts(code):
        if text.startswith("#!") or _stops_at_failures(code, spec) or _HANDLES_FAILURES.search(text):
            continue
        if work := next(filter(None, map(_WORK.fullmatch, _commands(text)[:-1])), None):
            message = f"if `{work['program']}` fails, {name} continues and the task can still succeed"
            hint = "start the script with `set -e`"
            yield warning_of(Check.IGNORED_FAILURE, script_key_of(code, path, spec), message, hint)


def ignored_failures_in_lists(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each strict script that goes on after `a && b`, because `set -e` ignores a failure of `a`."""
    for path, spec, name, text in shell_scripts(code):
        if "&&" not in text:
            continue
        if text.startswith("#!") or not _stops_at_failures(code, spec) or _DECIDES_ITSELF.search(text):
            continue
        lists = [line for line in _commands(text)[:-1] if not _IS_CONDITIONAL.search(line)]
        unchecked = (command.strip() for line in lists for command in line.split("&&")[:-1])
        matches = (_WORK.fullmatch(command) or _MOVES_FILES.fullmatch(command) for command in unchecked)
        if work := next(filter(None, matches), None):
            message = f"if `{work['program']}` fails before `&&`, {name} continues and the task can still succeed"
            hint = "put each command on its own line"
            yield warning_of(Check.IGNORED_FAILURE, script_key_of(code, path, spec), message, hint)


def _commands(text: str) -> list[str]:
    """Return the commands of a script, each on one line."""
    lines = _CONTINUATION.sub(" ", shell_code(text.replace("\\\n", " "), keep_text=False)).splitlines()
    return [line for line in lines if line.strip() not in _NOT_COMMANDS]


def _stops_at_failures(code: JobCode, spec: TaskSpec | HookSpec) -> bool:
    return code.bundle.plugins[spec.name].script_key == SHELL.script_key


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
