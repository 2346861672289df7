"""The tasks of a job, whether it has one `task` or many `steps`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import lru_cache

from agent.jobspec.environment import environment_of, written_config
from agent.jobspec.given import item_number
from agent.jobspec.jobspec import HookSpec, JobSpec, StepSpec, TaskSpec


def tasks_of(job: JobSpec) -> dict[str, TaskSpec]:
    """Return the task or the steps by the names of their instances, in the order of the file."""
    return {step.instance: step for step in job.steps} if job.steps else {job.task.name: job.task}


class _SameJob:
    """A cache key that compares jobs by identity. Hashing their steps would cost more than the cache saves."""

    def __init__(self, job: JobSpec) -> None:
        self.job = job

    def __hash__(self) -> int:
        return id(self.job)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _SameJob) and other.job is self.job


@lru_cache(maxsize=8)  # checking a job looks up each of its steps several times
def _steps_by_name(key: _SameJob) -> Mapping[str, TaskSpec]:
    return tasks_of(key.job)


def task_called(job: JobSpec, name: str) -> TaskSpec | None:
    """Return the task or the step whose instance has this name, or None."""
    if job.steps:
        return _steps_by_name(_SameJob(job)).get(name)
    return job.task if name == job.task.name else None


def task_path(task: TaskSpec) -> str:
    """Return the path of the task or a step in its file."""
    return f"steps.{task.instance}" if isinstance(task, StepSpec) else "task"


def plugin_key(path: str) -> str:
    """Return the key that names the plugin of the instance at a path."""
    return f"{path}.task" if path.startswith("steps.") else f"{path}.name"


def written_instances(job: JobSpec) -> Iterator[tuple[str, TaskSpec | HookSpec]]:
    """Yield the task or the steps, and then the hooks, each with its path in the file."""
    yield from ((task_path(task), task) for task in tasks_of(job).values())
    yield from ((f"hooks[{number}]", hook) for number, hook in enumerate(job.hooks))


def written_names(job: JobSpec) -> set[str]:
    """Return the names of the job's own instances, which no generated one can have."""
    commands = (one.command.name for one in job.dependencies if one.command is not None)
    return {*tasks_of(job), *(hook.instance or hook.name for hook in job.hooks), *commands}


def has_items(job: JobSpec, name: str) -> bool:
    """Return whether an instance is a task or a step with `for_each`."""
    task = task_called(job, name)
    return task is not None and task.for_each is not None


def condition_of(spec: TaskSpec | HookSpec) -> str:
    """Return the `when` template of a step or a hook, or "" if it has none."""
    return (spec.when or "") if isinstance(spec, StepSpec | HookSpec) else ""


def has_conditions(job: JobSpec) -> bool:
    """Return whether any step or hook of a job has `when`."""
    return any(step.when for step in job.steps or ()) or any(hook.when for hook in job.hooks)


def item_of(job: JobSpec, name: str) -> tuple[str, int] | None:
    """Return the task and the number of an item such as `load.1`. None: the name is not that of an item."""
    task_name = name.rpartition(".")[0]
    number = item_number(name, task_name)
    return (task_name, number) if number is not None and has_items(job, task_name) else None


def with_config(job: JobSpec, changes: Mapping[str, str]) -> JobSpec:
    """Return a job with other values in its task's config. A value is for the steps that have it, or else for all.

    Hooks get the values that override the job's `env` or `secrets`, because they share those entries with the task.
    """
    job = replace(job, hooks=tuple(_with_shared_overrides(job, hook, changes) for hook in job.hooks))
    if not (job.steps and changes):
        return replace(job, task=replace(job.task, config={**job.task.config, **changes}))
    known = {key for step in job.steps for key in written_config(job, step)}

    def changed(step: StepSpec) -> StepSpec:
        written = written_config(job, step)
        own = {key: value for key, value in changes.items() if key in written or key not in known}
        return replace(step, config={**step.config, **own})

    return replace(job, steps=tuple(map(changed, job.steps)))


def _with_shared_overrides(job: JobSpec, hook: HookSpec, changes: Mapping[str, str]) -> HookSpec:
    shared = {name for name, variable in environment_of(job, hook).items() if variable.of_job}
    overrides = {name: value for name, value in changes.items() if name in shared}
    return replace(hook, config={**hook.config, **overrides})
