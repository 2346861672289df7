"""The checks of `workdir`. Their problems have a key, but no place yet."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.check_names import Check
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.workdir import KEY
from agent.jobspec.instances import task_path, tasks_of, written_instances
from agent.jobspec.jobspec import JobSpec, StepSpec, TaskSpec
from agent.jobspec.render.compile import spec_file
from agent.jobspec.workdir import EXECUTORS, has_workdir, supports_workdir


def workdir_problems(bundle: Bundle) -> Iterator[Problem]:
    """Yield the problems that depend on where the job's instances run."""
    job = bundle.job
    if not has_workdir(bundle):
        if job.workdir and not job.inherits_workdir:
            yield _why_unusable(bundle)
        return
    for task in tasks_of(job).values():
        if isinstance(task, StepSpec) and task.queue:
            message = "`workdir` keeps all steps on one agent"
            yield _problem(job, f"{task_path(task)}.queue", message, "set metadata.scheduler.queue instead")
        if supports_workdir(bundle.plugins[task.name]) and _has_concurrent_items(job, task):
            message = "its items run concurrently in the same `workdir`, so they can overwrite each other's files"
            hint = "set `at_once: 1`, or make sure that each item writes to its own paths"
            key = f"{task_path(task)}.for_each"
            yield Problem(spec_file(job), 1, 1, key, message, Severity.WARNING, hint=hint, check=Check.SHARED_ITEMS)


def _why_unusable(bundle: Bundle) -> Problem:
    job = bundle.job
    for path, spec in written_instances(job):
        executor = executor_of(bundle, spec)
        if executor not in EXECUTORS:
            message = f"{path} uses the {executor} executor, which cannot start in a folder on an agent"
            hint = "use the process or docker executor, or remove `workdir` and share files through a pod template"
            return _problem(job, KEY, message, hint)
    message = "only applies to shell, python and container tasks, and this job has none"
    return _problem(job, KEY, message, "remove it, or set `behavior.workspace: true` to share a $WORKSPACE folder")


def _has_concurrent_items(job: JobSpec, task: TaskSpec) -> bool:
    if task.for_each is None:
        return False
    limits = (task.for_each.at_once, job.behavior.max_active_steps, isinstance(task, StepSpec) and task.max_active)
    return 1 not in limits


def _problem(job: JobSpec, key: str, message: str, hint: str) -> Problem:
    return Problem(spec_file(job), 1, 1, key, message, hint=hint)
