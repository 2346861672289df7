"""Which files the instances of a job keep as artifacts."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.artifacts import KEY
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, SensorSpec, TaskSpec
from agent.jobspec.render.compile import spec_file


def has_artifacts(job: JobSpec) -> bool:
    """Return whether any instance of a job has patterns."""
    if job.artifacts or job.task.artifacts:
        return True
    return any(step.artifacts for step in job.steps or ()) or any(hook.artifacts for hook in job.hooks)


def patterns_of(job: JobSpec, spec: TaskSpec | HookSpec) -> tuple[str, ...]:
    """Return the job's patterns and those of an instance. A sensor has none, because it only polls."""
    if isinstance(spec, SensorSpec):
        return ()
    return tuple(dict.fromkeys((*(job.artifacts or ()), *(spec.artifacts or ()))))


def artifact_problems(bundle: Bundle) -> Iterator[Problem]:
    """Yield a problem for each `artifacts` key that applies to pods. It is only a warning if the key is inherited."""
    job = bundle.job
    if not has_artifacts(job):
        return
    file = spec_file(job)
    pods = {path: spec for path, spec in written_instances(job) if executor_of(bundle, spec) == "kubernetes"}
    holders: dict[str, JobSpec | TaskSpec | HookSpec] = {KEY: job} if pods else {}
    holders |= {f"{path}.{KEY}": spec for path, spec in pods.items()}
    for key, holder in holders.items():
        if not holder.artifacts:
            continue
        message = "the kubernetes executor cannot collect artifacts" + (f" (for {min(pods)})" if key == KEY else "")
        if holder.inherits_artifacts:
            yield Problem(file, 1, 1, key, message, Severity.WARNING, hint=f"set `{KEY}: []` in the job")
        else:
            hint = "set the key only on steps that use the process or docker executor, or return a prime.File"
            yield Problem(file, 1, 1, key, message, hint=hint)
