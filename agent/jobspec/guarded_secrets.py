"""Which secrets an instance keeps out of its log and its outputs: all, except a DAG's plain Variables."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from agent.jobspec.python_calls import step_kind

SENSITIVE: Final = (
    r"(?i)^(?!AIRFLOW_VAR_)|pass|pwd|secret|token|key|auth|bearer|cred|cert|private|salt|prox(y|ies)|hook|dsn"
    r"|service_account|connection_string|://[^/\s@]*@"
)
"""Matches `NAME=VALUE` of each secret but a plain Variable of Airflow. It covers Airflow's own list of words."""


def is_sensitive(name: str, value: str) -> bool:
    """Return whether the steps of a DAG keep a secret out of their logs and outputs."""
    return re.search(SENSITIVE, f"{name}={value}") is not None


def guarded(secrets: Mapping[str, str], config: Mapping[str, str]) -> dict[str, str]:
    """Return the secrets that an instance with this config must keep out of its log and its outputs."""
    of_dag = step_kind(config).of_dag
    return {name: value for name, value in secrets.items() if not of_dag or is_sensitive(name, value)}
