"""The tasks of a job, whether it has one `task` or many `steps`, with their templates and the jobs that it names."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from enum import Enum, auto
from functools import lru_cache
from typing import NamedTuple

from agent.jobspec.environment import environment_of, written_config
from agent.jobspec.given import item_number
from agent.jobspec.jobspec import HookSpec, JobSpec, SensorSpec, StepSpec, TaskSpec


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


def written_instances(job: JobSpec) -> list[tuple[str, TaskSpec | HookSpec]]:
    """Return the task or the steps, and then the hooks, each with its path in the file."""
    found: list[tuple[str, TaskSpec | HookSpec]] = [(task_path(task), task) for task in job.steps or (job.task,)]
    if job.hooks:
        found += ((f"hooks[{number}]", hook) for number, hook in enumerate(job.hooks))
    return found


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


class TemplateKind(Enum):
    """What a template is for."""

    CONFIG = auto()
    ENV = auto()
    SECRET = auto()  # generated for an entry of `secrets`
    FOR_EACH = auto()
    WHEN = auto()
    APPROVAL = auto()
    TABLE = auto()  # an entry of a step's `reads` or `writes`

    @property
    def affects_work(self) -> bool:
        """Whether such a template decides what an instance does, rather than describing it."""
        return self not in (TemplateKind.APPROVAL, TemplateKind.TABLE)


class TemplateSource(Enum):
    """Where a template is written."""

    PLUGIN = auto()
    JOB = auto()
    INSTANCE = auto()


class SpecTemplate(NamedTuple):
    """A template that is rendered for an instance.

    Attributes:
        key: its place in the job file, such as `steps.load.config.TABLE` or `env.REGION`. A plugin's default has the
            key that names the plugin.
        name: the variable that it sets, or "" if it sets none.
    """

    kind: TemplateKind
    source: TemplateSource
    key: str
    name: str
    text: str


def templates_of(
    job: JobSpec, spec: TaskSpec | HookSpec, defaults: Mapping[str, str] | None = None
) -> Iterator[SpecTemplate]:
    """Yield the templates of the task, a step or a hook, without assets and without values that others override.

    defaults: its plugin's `default_config`, if the caller wants those templates too.
    """
    path = spec_path(job, spec)
    variables = environment_of(job, spec)
    for name, text in (defaults or {}).items():
        if name not in variables and name not in spec.config:
            yield SpecTemplate(TemplateKind.CONFIG, TemplateSource.PLUGIN, plugin_key(path), name, text)
    for name, variable in variables.items():
        kind = TemplateKind.SECRET if variable.is_secret else TemplateKind.ENV
        source = TemplateSource.JOB if variable.of_job else TemplateSource.INSTANCE
        yield SpecTemplate(kind, source, variable.key(path), name, variable.template)
    for name, text in spec.config.items():
        key = f"{path}.run" if isinstance(spec, SensorSpec) else f"{path}.config.{name}"
        yield SpecTemplate(TemplateKind.CONFIG, TemplateSource.INSTANCE, key, name, text)
    for kind, key, text in _templates_without_variable(spec):
        yield SpecTemplate(kind, TemplateSource.INSTANCE, f"{path}.{key}", "", text)


def _templates_without_variable(spec: TaskSpec | HookSpec) -> Iterator[tuple[TemplateKind, str, str]]:
    if condition := condition_of(spec):
        yield TemplateKind.WHEN, "when", condition
    if isinstance(spec, TaskSpec) and spec.for_each:
        yield from ((TemplateKind.FOR_EACH, "for_each.values", text) for text in spec.for_each.values)
    if isinstance(spec, TaskSpec) and spec.approval:
        yield TemplateKind.APPROVAL, "approval.text", spec.approval.text
    if isinstance(spec, StepSpec):
        yield from ((TemplateKind.TABLE, "reads", text) for text in spec.reads or ())
        yield from ((TemplateKind.TABLE, "writes", text) for text in spec.writes or ())


def spec_path(job: JobSpec, spec: TaskSpec | HookSpec) -> str:
    """Return the path of an instance in its job file."""
    if isinstance(spec, SensorSpec):
        return f"dependencies[{spec.position}].command"
    return f"hooks[{job.hooks.index(spec)}]" if isinstance(spec, HookSpec) else task_path(spec)


class Relation(Enum):
    """Why a job names another one."""

    AFTER = auto()  # it follows the other job's ticks. That job is also one of its dependencies
    DEPENDENCY = auto()
    TRIGGER = auto()
    INPUT = auto()


class NamedJob(NamedTuple):
    """A reference to a job, with its key in the job file. `name` is as written: `job` or `project/job`."""

    relation: Relation
    key: str
    name: str

    def name_in(self, project: str) -> str:
        """Return the name without its project if that is `project`."""
        return self.name.removeprefix(f"{project}/")


def named_jobs(job: JobSpec) -> Iterator[NamedJob]:
    """Yield every reference to another job."""
    if job.schedule.after:
        yield NamedJob(Relation.AFTER, "schedule.after", job.schedule.after)
    for number, dependency in enumerate(job.dependencies):
        if dependency.job:
            yield NamedJob(Relation.DEPENDENCY, f"dependencies[{number}].job", dependency.job)
    if job.trigger:
        yield from (NamedJob(Relation.TRIGGER, "trigger.success", name) for name in job.trigger.success or ())
    yield from (NamedJob(Relation.INPUT, "inputs", name) for name in job.inputs or ())


def plugins_named(spec: JobSpec) -> dict[str, str]:
    """Return the plugins that a job uses, by key: `{"task.name": "sql", "hooks[0].name": "tell"}`."""
    return {plugin_key(path): instance.name for path, instance in written_instances(spec)}
