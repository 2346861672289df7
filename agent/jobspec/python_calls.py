"""What agents know of a task that calls a Python function, or runs a task of Airflow."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from agent.jobspec.jobspec import JobSpec, RetryAction, RetryRule, RetrySpec

CALL: Final = "PRIME_CALL"  # the config that names the function
DAG_ROLE: Final = "PRIME_AIRFLOW"  # the config with the role of a DAG's step, and its task
NO_RETRY: Final = 65  # the exit code after `prime.Fail`
SENSITIVE: Final = (
    r"(?i)^(?!AIRFLOW_VAR_)|pass|pwd|secret|token|key|auth|bearer|cred|cert|private|salt|prox(y|ies)|hook|dsn"
    r"|service_account|connection_string|://[^/\s@]*@"
)
"""Matches `NAME=VALUE` of each secret but a plain Variable of Airflow. It covers Airflow's own list of words."""


def is_sensitive(name: str, value: str) -> bool:
    """Return whether the steps of a DAG keep a secret out of their logs and outputs."""
    return re.search(SENSITIVE, f"{name}={value}") is not None


def guarded(secrets: Mapping[str, str], config: Mapping[str, str]) -> frozenset[str]:
    """Return the values that an instance with this config must keep out of its log and its outputs."""
    return frozenset(value for name, value in secrets.items() if DAG_ROLE not in config or is_sensitive(name, value))


def calls_function(job: JobSpec) -> bool:
    """Return whether the task of a job calls a function."""
    return CALL in job.task.config


def task_retry(job: JobSpec) -> RetrySpec:
    """Return the retries of a job's task. `prime.Fail` ends a function's, also if they come from the project."""
    retry = job.behavior.retry
    if not calls_function(job) or any(rule.exit_code == NO_RETRY for rule in retry.rules):
        return retry
    return replace(retry, rules=(*retry.rules, RetryRule(exit_code=NO_RETRY, action=RetryAction.FAIL)))
