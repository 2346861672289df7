"""The checks of scripts that read a variable which prime sets without an edition, and which rule 4 removes."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.script_parts import Access, Part
from agent.jobspec.editions import JOB_VARIABLES, WINDOW_DATES, rules_of
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.intervals import has_length
from agent.jobspec.jobspec import Edition, HookSpec, TaskSpec
from agent.jobspec.workdir import supports_workdir

_MEANINGS: Final = {"PROJECT": "project", "NAMESPACE": "namespace", "JOB_NAME": "job"}


def misread_variables(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each script that gets prime's value instead of its own, or no value at all."""
    job = code.job
    find = _removed_variables if rules_of(job).frees_variable_names else _replaced_defaults
    reported = set()
    for path, spec in written_instances(job):
        if not supports_workdir(code.bundle.plugins[spec.name]):  # rule 4 covers the same plugins
            continue
        names = _affected_names(code.bundle, spec)
        if not code.may_mention(spec, *names):
            continue
        parts = code.parts_run_by(spec)
        for problem in find(code, path, parts, names - _files_that(Access.SETS, parts, names).keys()):
            if problem.message not in reported:
                reported.add(problem.message)
                yield problem


def _affected_names(bundle: Bundle, spec: TaskSpec | HookSpec) -> set[str]:
    """Return the variables that an instance gets from prime only without an edition."""
    job = bundle.job
    lacks_window = job.version >= 3 and not has_length(job, bundle.preset or job.task.window)
    dates = set(WINDOW_DATES) if lacks_window else set()
    own = written_config(job, spec).keys()
    if rules_of(job).frees_variable_names:
        return {*JOB_VARIABLES, *dates} - own
    return (JOB_VARIABLES.keys() - own) | dates  # a config value cannot replace the dates


def _files_that(access: Access, parts: Collection[Part], names: Collection[str]) -> dict[str, str]:
    """Return the first file that uses each of some variables in this way, by variable."""
    found: dict[str, str] = {}
    for part in parts:
        for name in sorted(names):
            if part.variables.get(name) is access:
                found.setdefault(name, part.file)
    return found


def _removed_variables(code: JobCode, key: str, parts: Collection[Part], names: set[str]) -> Iterator[Problem]:
    if any(not code.scripts.find(word, part.file) for part in parts for word in part.sourced):
        return  # a file that prime cannot read may set any variable
    undefaulted = names - _files_that(Access.DEFAULTS, parts, names).keys()
    for name, file in _files_that(Access.NEEDS, parts, undefaulted).items():
        if name in WINDOW_DATES:
            message = f"{file} reads {name}, which is not set because the job has no window"
            hint = f"set {name} in `env`, give the job a `window`, or read SCHEDULE_DATE for the day of the run"
        else:
            message = f"{file} reads {name}, which prime does not set in edition {code.job.edition}"
            hint = f"set {name} in `env`, or read {JOB_VARIABLES[name]} for the name of the {_MEANINGS[name]}"
        yield advisory(Check.REMOVED_VARIABLE, key, message, hint)


def _replaced_defaults(_code: JobCode, key: str, parts: Collection[Part], names: set[str]) -> Iterator[Problem]:
    defaults = _files_that(Access.DEFAULTS, parts, names)
    opt_in = f"set `edition: {Edition.E2027}`, which leaves it unset"
    for name, file in defaults.items():
        if name in WINDOW_DATES:
            value = "the day of the run, because the job has no window"
            hint = opt_in
        else:
            value = f"the name of the {_MEANINGS[name]}"
            hint = f"set {name} in the task's `config`, or {opt_in}"
        message = f"{file} has a fallback for an unset {name}, but prime always sets it to {value}"
        yield advisory(Check.REPLACED_DEFAULT, key, message, hint)
    needed = _files_that(Access.NEEDS, parts, names - defaults.keys())
    if all(name in needed for name in WINDOW_DATES):
        message = f"{needed['START_DATE']} reads START_DATE and END_DATE, but without a window both are the same day"
        yield advisory(Check.REPLACED_DEFAULT, key, message, "give the job a `window`")
