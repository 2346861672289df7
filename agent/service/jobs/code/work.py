"""Whether a repair may keep the work of an earlier run, as far as the job decides that.

These rules are stricter than those of a job's code, because a wrong result would leave wrong data: docstrings, packages
and windows count, and an imported module counts as a whole.
"""

from __future__ import annotations

import ast
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import PurePosixPath
from typing import NamedTuple

from msgspec import UNSET

from agent.jobspec.bundle import Bundle, executor_of, instance_name
from agent.jobspec.environment import env_of
from agent.jobspec.files.params import template_defaults
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.key_roles import Edit, defaults_of
from agent.jobspec.render.launch import TASK_IMAGE
from agent.jobspec.volumes import volumes_of
from agent.jobspec.workdir import starts_in_workdir
from agent.migrations.old_calls import with_call_file
from agent.plugins import shipped
from agent.service.jobs.code import prints
from agent.service.jobs.code.python_code import Imports, PythonFiles
from agent.service.jobs.code.python_modules import ModuleParser
from agent.service.jobs.code.sources import FileSet
from agent.service.jobs.code.versions import Version
from prime._contract import IMPORTS


class Edits(NamedTuple):
    """What differs in the files of two bundles. paths: with their folders. functions: as `module:name`."""

    paths: Collection[str] = ()
    functions: Collection[str] = ()


# -- specs -------------------------------------------------------------------------------------------------------------


def as_upgraded(old: Bundle, new: Bundle) -> Bundle:
    """Return an old bundle with prime's own plugins as the new one has them, so that an upgrade counts as no edit."""
    ours = with_call_file(new.job, shipped())
    plugins = with_call_file(old.job, old.plugins)
    for name, plugin in new.plugins.items():
        is_shipped = name in ours and plugin == replace(ours[name], sources=UNSET)
        if is_shipped:
            plugins[name] = plugin
    return replace(old, plugins=plugins)


def has_same_spec(old: Bundle, new: Bundle, name: str) -> bool:
    """Return whether the task or a step of the new bundle does what it did in the old one, apart from its files."""
    before = tasks_of(old.job).get(name)
    return before is not None and _work_of(old, before) == _work_of(new, tasks_of(new.job)[name])


def has_same_hook(old: Bundle, new: Bundle, name: str) -> bool:
    """Return whether a hook of the new bundle does what it did in the old one, apart from its files."""
    before = hooks_by_name(old.job).get(name)
    return before is not None and _work_of(old, before) == _work_of(new, hooks_by_name(new.job)[name])


def hooks_by_name(job: JobSpec) -> dict[str, HookSpec]:
    """Return the hooks of a job by the names of their instances."""
    return {instance_name(job, hook): hook for hook in job.hooks}


def changed_assets(old: Bundle | Version, new: Bundle | Version) -> set[str]:
    """Return the paths of the assets that were added, removed or edited."""
    return {path for path, _digest in old.assets.items() ^ new.assets.items()}


def _work_of(bundle: Bundle, spec: TaskSpec | HookSpec) -> tuple[object, ...]:
    """Return everything in a bundle that can change what a task, step or hook writes, except the assets and files."""
    variables = {name: value for name, value in bundle.variables.items() if name != TASK_IMAGE}  # new in each deploy
    values = template_defaults(bundle.job.params) | bundle.params
    params = {name: value for name, value in values.items() if value != {}}  # an upgrade adds such ones to DAGs
    return (
        _without_operating_keys(spec),
        env_of(bundle.job, spec),
        starts_in_workdir(bundle, spec),
        sorted(volumes_of(bundle.job, executor_of(bundle, spec))),
        bundle.job.version,
        bundle.plugins.get(spec.name),
        variables,
        params,
        bundle.preset,
        bundle.interval,
        bundle.job.task.window,
    )


def _without_operating_keys(spec: TaskSpec | HookSpec) -> TaskSpec | HookSpec:
    """Return an instance's spec without the keys that only set its timing, place, speed and notifications."""
    config = {key: text for key, text in spec.config.items() if key != IMPORTS}
    spec = replace(spec, **defaults_of(type(spec), Edit.NONE))
    return replace(spec, config=config, env=UNSET)  # `_work_of` compares `env` together with the job's entries


# -- functions ---------------------------------------------------------------------------------------------------------


def changed_functions(
    functions: Collection[str], old_files: FileSet, new_files: FileSet, paths: Collection[str]
) -> set[str]:
    """Return the functions (`module:name`) that have changed. If one cannot be parsed, any edit of Python counts.

    paths: all files and folders that differ.
    """
    old = old_files.python
    new = new_files.python
    parser = ModuleParser()
    before = PythonFiles(old, parser, old_files.package_roots)
    after = PythonFiles(new, parser, new_files.package_roots)
    changed_data = _names_of_data(paths, [*old, *new])

    def has_changed(function: str) -> bool:
        """Return whether the statements of a function differ, or name a data file that has changed."""
        try:
            old_nodes = _nodes_of(before, function)
            new_nodes = _nodes_of(after, function)
            if list(map(ast.dump, old_nodes)) != list(map(ast.dump, new_nodes)):
                return True
            return not changed_data.isdisjoint(_named_files(new_nodes))
        except prints.UNPARSABLE:
            return old != new or any(path in new and new[path] is None for path in paths)

    return set(filter(has_changed, functions))


def _nodes_of(files: PythonFiles, function: str) -> list[ast.stmt]:
    by_file = files.of_function(function, Imports.WHOLE_MODULES)
    return [statement.node for statements in by_file.values() for statement in statements]


def _names_of_data(paths: Collection[str], python_files: Collection[str]) -> set[str]:
    """Return the last part of each path that is neither a Python file nor a folder with one."""
    of_code = set(python_files)
    for path in python_files:
        of_code.update(str(folder) for folder in PurePosixPath(path).parents)
    return {PurePosixPath(path).name for path in paths if path not in of_code}


def _named_files(statements: list[ast.stmt]) -> Iterator[str]:
    """Yield the file or folder that each string in some statements may name: a.sql for "sql/a.sql", sql for "sql/*"."""
    for statement in statements:
        for node in ast.walk(statement):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield PurePosixPath(node.value.partition("*")[0]).name
