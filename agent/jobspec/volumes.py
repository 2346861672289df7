"""Which instances of a job mount its `volumes`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from agent.jobspec.bundle import Planned
from agent.jobspec.errors import Problem
from agent.jobspec.files.volumes import KEY
from agent.jobspec.jobspec import JobSpec
from agent.util.docker_volumes import EXECUTOR, Volume


def volumes_of(job: JobSpec, executor: str) -> list[Volume]:
    """Return the volumes of an instance that runs with this executor."""
    return [Volume.of_job(entry) for entry in job.volumes or ()] if executor == EXECUTOR else []


def volume_names(job: JobSpec, executors: Iterable[str]) -> list[str]:
    """Return the names of the volumes that instances with these executors mount, sorted."""
    return sorted({volume.name for executor in set(executors) for volume in volumes_of(job, executor)})


def volume_problems(job: JobSpec, planned: Iterable[Planned], file: str) -> Iterator[Problem]:
    """Yield an error if a job with volumes has pods, which would lose whatever they wrote to those paths."""
    pods = [instance.name for instance in planned if instance.executor == "kubernetes"]
    if job.volumes and pods:
        message = f"the kubernetes executor (for {', '.join(pods)}) cannot mount an agent's volumes"
        hint = "mount them in a pod template (metadata.kubernetes.pod_template), and remove this key or set it to []"
        yield Problem(file, 1, 1, KEY, message, hint=hint)
