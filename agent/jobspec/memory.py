"""The memory request and limit of an instance. A step's own values override the job's."""

from __future__ import annotations

import math
from collections.abc import Iterator

from agent.jobspec.instances import task_path
from agent.jobspec.jobspec import HookSpec, JobSpec, StepSpec, TaskSpec
from agent.jobspec.quantity import size_bytes


def memory_request(job: JobSpec, spec: TaskSpec | HookSpec) -> str:
    """Return the request of each attempt, as written; "" = none."""
    own = spec.memory if isinstance(spec, StepSpec) else ""
    return own or job.metadata.resource.request.memory


def memory_limit(job: JobSpec, spec: TaskSpec | HookSpec) -> str:
    """Return the limit of each attempt, as written; "" = none."""
    own = spec.memory_limit if isinstance(spec, StepSpec) else ""
    return own or job.metadata.resource.limit.memory


def largest_request(job: JobSpec) -> str:
    """Return the largest request of the job or its steps, as written; "" = none."""
    requests = (job.metadata.resource.request.memory, *(step.memory or "" for step in job.steps or ()))
    return max((request for request in requests if request), key=comparable_bytes, default="")


def comparable_bytes(size: str) -> float:
    """Return a size in bytes; 0 = none."""
    try:
        return size_bytes(size) or 0
    except OverflowError:  # hundreds of digits
        return math.inf


def written_sizes(job: JobSpec) -> Iterator[tuple[str, str]]:
    """Yield the key and the value of each request and limit in a job."""
    resource = job.metadata.resource
    sizes = {
        "metadata.resource.limit.memory": resource.limit.memory,
        "metadata.resource.request.memory": resource.request.memory,
    }
    for step in job.steps or ():
        sizes[f"{task_path(step)}.memory"] = step.memory or ""
        sizes[f"{task_path(step)}.memory_limit"] = step.memory_limit or ""
    yield from ((key, size) for key, size in sizes.items() if size)
