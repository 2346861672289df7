"""Which runs have a workspace, and which of their instances start in it because of `workdir: shared`."""

from __future__ import annotations

from typing import Final

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.files.plugin import CONTAINER, SHELL, Plugin
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.jobspec import HookSpec, SensorSpec, TaskSpec

EXECUTORS: Final = ("process", "docker")  # they can start a task in a folder on the agent's host


def supports_workdir(plugin: Plugin) -> bool:
    """Return whether a plugin's tasks can start in any folder. Other plugins depend on their own working directory."""
    return plugin.origin == "python" or plugin.script_key in (SHELL.script_key, CONTAINER.script_key)


def has_workdir(bundle: Bundle) -> bool:
    """Return whether `workdir` takes effect. A job that cannot use it ignores an inherited value."""
    job = bundle.job
    if not job.workdir:
        return False
    if not any(supports_workdir(bundle.plugins[task.name]) for task in tasks_of(job).values()):
        return False
    return all(executor_of(bundle, spec) in EXECUTORS for _path, spec in written_instances(job))


def has_workspace(bundle: Bundle) -> bool:
    """Return whether the instances of a run share a folder."""
    return bundle.job.behavior.workspace is True or has_workdir(bundle)


def starts_in_workdir(bundle: Bundle, spec: TaskSpec | HookSpec) -> bool:
    """Return whether the workspace is an instance's working directory."""
    if not bundle.job.workdir or isinstance(spec, SensorSpec):
        return False
    return supports_workdir(bundle.plugins[spec.name]) and has_workdir(bundle)
