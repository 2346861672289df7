"""The memory that a job's attempts reserve on their agents."""

from __future__ import annotations

from typing import Final

from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.memory import memory_request
from agent.jobspec.quantity import size_bytes
from agent.runtable.rows.base_row import COUNT_MAX

ON_AGENT_HOST: Final = frozenset({"process", "docker"})  # Kubernetes places pods itself


def reserved_bytes(job: JobSpec, spec: TaskSpec | HookSpec, executor: str) -> int:
    """Return how much of its agent's memory an attempt with this executor reserves."""
    if executor not in ON_AGENT_HOST:
        return 0
    try:
        return min(size_bytes(memory_request(job, spec)) or 0, COUNT_MAX)
    except OverflowError:  # hundreds of digits
        return COUNT_MAX
