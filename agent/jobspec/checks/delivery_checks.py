"""The checks of `trigger.files` that need the project's variables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from agent.jobspec.errors import Problem
from agent.jobspec.file_patterns import exclusion_problem, expanded, host_key_problem, pattern_problem, variables_in
from agent.jobspec.jobspec import FilesTriggerSpec, JobSpec
from prime._file_patterns import split_url


def delivery_problems(job: JobSpec, variables: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the errors in a job's `trigger.files`. `relocate` finds their files and lines."""
    if not (job.trigger and job.trigger.files):
        return
    files = job.trigger.files
    if problem := variable_problem(files, variables):
        yield Problem("", 1, 1, "trigger.files", problem)


def variable_problem(files: FilesTriggerSpec, variables: Mapping[str, str]) -> str | None:
    """Return why a trigger cannot be used with these values of its variables, or None."""
    names = variables_in(files)
    for name in names:
        if not variables.get(name):
            return f"the variable {name} is missing or empty; set it for the project, the namespace or the environment"
    if not names:
        return None
    actual = expanded(files, variables)
    if split_url(actual.pattern)[0] != split_url(files.pattern)[0]:
        return "a variable cannot supply the protocol; write it in the pattern, as in s3://{{ .proj.BUCKET }}/*.csv"
    if problem := pattern_problem(actual.pattern):
        return f"the pattern is invalid with the values of its variables: {problem}"
    for text in actual.exclude or ():
        if problem := exclusion_problem(text, actual.pattern):
            return f"`exclude` is invalid with the values of its variables: {problem}"
    for text in actual.host_key or ():
        if problem := host_key_problem(text):
            return f"`host_key` is invalid with the values of its variables: {problem}"
    return None
