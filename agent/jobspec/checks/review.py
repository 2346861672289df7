"""The last step of a job's checks, which applies its `allow` list and its edition to what they found."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from agent.jobspec.check_names import is_allowed
from agent.jobspec.editions import rules_of
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec


def review(job: JobSpec, problems: Iterable[Problem], *, promote: bool = True) -> list[Problem]:
    """Drop the warnings that a job allows, and turn those that its edition forbids into errors.

    Call it once, after all checks have run, because an error makes later checks skip their work.

    promote: False when a run is requested, which a named check never rejects.
    """
    errors = rules_of(job).error_checks if promote else frozenset()
    reviewed = []
    for problem in problems:
        if is_allowed(job, problem.check):
            continue
        if problem.check in errors:
            reviewed.append(replace(_with_name(problem), severity=Severity.ERROR, advisory=False))
        elif problem.advisory:
            reviewed.append(replace(_with_name(problem), advisory=not job.edition))
        else:
            reviewed.append(problem)
    return reviewed


def _with_name(problem: Problem) -> Problem:
    if not problem.check:
        return problem
    return replace(problem, message=f"{problem.message} [allow: {problem.check}]")
