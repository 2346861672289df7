"""The last step of a job's checks, which applies its `allow` list to what they found."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from agent.jobspec.check_names import REJECTING, is_allowed
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import is_from_airflow


def review(job: JobSpec, problems: Iterable[Problem], *, promote: bool = True) -> list[Problem]:
    """Drop the warnings that a job allows, and turn the serious ones into errors.

    Call it once, after all checks have run, because an error makes later checks skip their work.

    promote: False when a run is requested, which a named check never rejects.
    """
    if is_from_airflow(job):  # a DAG file has no `allow`, and Airflow would run it
        return list(problems)
    reviewed = []
    for problem in problems:
        if not problem.check:
            reviewed.append(problem)
        elif not is_allowed(job, problem.check):
            rejects = promote and problem.check in REJECTING and not problem.only_warns
            severity = Severity.ERROR if rejects else problem.severity
            reviewed.append(replace(problem, message=f"{problem.message} [allow: {problem.check}]", severity=severity))
    return reviewed
