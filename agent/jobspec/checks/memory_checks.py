"""The checks of memory requests and limits. Their problems have a key, but no place yet."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.instances import task_path
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.memory import comparable_bytes, memory_limit, memory_request, written_sizes

_PLAUSIBLE_BYTES: Final = 2**20


def memory_problems(job: JobSpec) -> Iterator[Problem]:
    """Yield a warning for each size that probably lacks its unit, and an error for a step that exceeds its limit."""
    for key, size in written_sizes(job):
        if key != "metadata.resource.limit.memory" and 0 < comparable_bytes(size) < _PLAUSIBLE_BYTES:
            kind = "limit" if key.endswith("memory_limit") else "request"
            message = f"the memory {kind} is only {comparable_bytes(size)} bytes"
            yield Problem("", 1, 1, key, message, Severity.WARNING, hint="use a unit such as Mi or Gi, as in 512Mi")
    for step in job.steps or ():
        request = memory_request(job, step)
        limit = memory_limit(job, step)
        if (step.memory or step.memory_limit) and 0 < comparable_bytes(limit) < comparable_bytes(request):
            key = f"{task_path(step)}.{'memory' if step.memory else 'memory_limit'}"
            message = f"the step requests {request} of memory, but its limit is {limit}"
            yield Problem("", 1, 1, key, message, hint="raise the step's `memory_limit`, or lower its `memory`")
