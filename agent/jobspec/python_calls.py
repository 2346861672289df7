"""What agents know of a task that calls a Python function, or runs a task of Airflow."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from agent.jobspec.jobspec import JobSpec, RetryAction, RetryRule, RetrySpec

CALL: Final = "PRIME_CALL"  # the config that names the function
DAG_ROLE: Final = "PRIME_AIRFLOW"  # the config with the role of a DAG's step, and its task
NO_RETRY: Final = 65  # the exit code after `prime.Fail`


def calls_function(job: JobSpec) -> bool:
    """Return whether the task of a job calls a function."""
    return CALL in job.task.config


def task_retry(job: JobSpec) -> RetrySpec:
    """Return the retries of a job's task. `prime.Fail` ends a function's, also if they come from the project."""
    retry = job.behavior.retry
    if not calls_function(job) or any(rule.exit_code == NO_RETRY for rule in retry.rules):
        return retry
    return replace(retry, rules=(*retry.rules, RetryRule(exit_code=NO_RETRY, action=RetryAction.FAIL)))
