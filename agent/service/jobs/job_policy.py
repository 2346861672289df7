"""What the policy of a namespace has against a job: when it is applied, and when a run is accepted (docs/teams.md)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from agent.jobspec.bundle import Planned, spec_of
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.pools import labels_of, of_step
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.memory import written_sizes
from agent.jobspec.quantity import size_bytes
from agent.jobspec.render.compile import spec_path
from agent.jobspec.volumes import volume_names
from agent.runtable.rows.access_rows import UNLISTED, scope_of
from agent.runtable.rows.catalog_rows import JobResources
from agent.service.jobs.job_validation import Scope

REMEDY: Final = "change the job, or ask an admin (`prime access show`)"


def policy_problems(scope: Scope, job: JobSpec, planned: Iterable[Planned]) -> list[Problem]:
    """Return the errors of a job with these instances. They have a key, and no place yet."""
    remedy = "ask an admin to add one (`prime access apply`)" if scope.policy is UNLISTED else REMEDY
    return [Problem("", 1, 1, key, f"{why}; {remedy}") for key, why in dict(objections(scope, job, planned)).items()]


def objections(scope: Scope, job: JobSpec, planned: Iterable[Planned]) -> Iterator[tuple[str, str]]:
    """Yield each key of a job that the policy of the scope does not allow, and why."""
    policy = scope.policy
    pods = job.metadata.kubernetes
    scheduler = job.metadata.scheduler
    if policy is None:
        return
    team = scope_of(scope.project, scope.namespace)
    if policy is UNLISTED:
        yield "name", policy.refusal(team, "")
        return
    for instance in planned:
        executor = scope.executor_of(instance)
        used = executor, pods.namespace, pods.service_account, pods.pod_template or ""
        for key, why in policy.objections(team, *used):
            yield (_key_of(job, instance.name) if key == "executor" else f"metadata.kubernetes.{key}"), why
        if why := policy.volume_refusal(team, volume_names(job, [executor])):
            yield "volumes", why
    most = policy.max_priority
    if most is not None and scheduler.priority_weight > most:
        why = f"the policy of {team} allows at most {most}, got {scheduler.priority_weight}"
        yield "metadata.scheduler.priority_weight", why
    most_bytes = size_bytes(policy.max_memory)
    for key, memory in written_sizes(job):
        if most_bytes is not None and (size_bytes(memory) or 0) > most_bytes:
            why = f"the policy of {team} allows at most {policy.max_memory}, got {memory}"
            yield key, why
    demanded = dict(policy.agents)
    own = {f"{spec_path(job, step)}.queue": of_step(scheduler, step) for step in job.steps or () if step.queue}
    for key, one in {"metadata.scheduler": scheduler, **own}.items():
        for label, value in labels_of(one):
            if demanded.get(label, value) != value:
                yield key, f"the policy of {team} requires agents with {label}={demanded[label]}, got {label}={value}"


def _key_of(job: JobSpec, instance: str) -> str:
    """Return the key of the job's file that defines an instance."""
    return spec_path(job, spec_of(job, instance))


def claim_warnings(scope: Scope, resources: JobResources) -> list[Problem]:
    """Return a warning if a job writes what its namespace may not claim. It has no place yet."""
    refused = scope.claims.refused(scope.project, scope.namespace, resources) if scope.claims is not None else ()
    if not refused:
        return []
    text = (
        f"`writes` in the access file does not let {scope_of(scope.project, scope.namespace)} claim {refused[0]}, "
        f"so jobs that read it do not wait for this one; {REMEDY}"
    )
    return [Problem("", 1, 1, "task", text, Severity.WARNING)]
