"""The check for scripts that need one of Optimus' variables, which only plugins get."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.script_parts import Access, Part
from agent.jobspec.environment import JOB_VARIABLES, WINDOW_DATES, written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, TaskSpec
from agent.jobspec.window_lengths import has_length
from agent.jobspec.workdir import supports_workdir

_MEANINGS: Final = {"PROJECT": "project", "NAMESPACE": "namespace", "JOB_NAME": "job"}


def removed_variables(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each script that needs a variable which nothing sets."""
    job = code.job
    reported = set()
    for path, spec in written_instances(job):
        if not supports_workdir(code.bundle.plugins[spec.name]):
            continue
        names = _unset_names(code.bundle, spec)
        if not code.may_mention(spec, *names):
            continue
        parts = code.parts_run_by(spec)
        for problem in _unset_reads(code, path, parts, names - _files_that(Access.SETS, parts, names).keys()):
            if problem.message not in reported:
                reported.add(problem.message)
                yield problem


def _unset_names(bundle: Bundle, spec: TaskSpec | HookSpec) -> set[str]:
    """Return the variables that an instance gets neither from prime nor from its job."""
    job = bundle.job
    lacks_window = job.version >= 3 and not has_length(job, bundle.preset or job.task.window)
    dates = set(WINDOW_DATES) if lacks_window else set()
    return {*JOB_VARIABLES, *dates} - written_config(job, spec).keys()


def _files_that(access: Access, parts: Collection[Part], names: Collection[str]) -> dict[str, str]:
    """Return the first file that uses each of some variables in this way, by variable."""
    found: dict[str, str] = {}
    for part in parts:
        for name in sorted(names):
            if part.variables.get(name) is access:
                found.setdefault(name, part.file)
    return found


def _unset_reads(code: JobCode, key: str, parts: Collection[Part], names: set[str]) -> Iterator[Problem]:
    if any(not code.scripts.find(word, part.file) for part in parts for word in part.sourced):
        return  # a file that prime cannot read may set any variable
    undefaulted = names - _files_that(Access.DEFAULTS, parts, names).keys()
    for name, file in _files_that(Access.NEEDS, parts, undefaulted).items():
        if name in WINDOW_DATES:
            message = f"{file} reads {name}, which is not set because the job has no window"
            hint = f"set {name} in `env`, give the job a `window`, or read SCHEDULE_DATE for the day of the run"
        else:
            message = f"{file} reads {name}, which prime does not set for this task"
            hint = f"set {name} in `env`, or read {JOB_VARIABLES[name]} for the name of the {_MEANINGS[name]}"
        yield warning_of(Check.REMOVED_VARIABLE, key, message, hint)
