"""Which steps and hooks of an earlier run did other work than they would now, because the job was edited since."""

from __future__ import annotations

import re
from collections.abc import Collection
from posixpath import normpath
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import HookSpec, TaskSpec
from agent.jobspec.python_calls import Kind, module_files, step_kind
from agent.jobspec.render.compile import raw_config
from agent.jobspec.render.launch import starts_beside_files
from agent.jobspec.requirements import entry_for
from agent.jobspec.workdir import has_workdir
from agent.runtable.rows.model import InstanceKind, InstanceState, Run
from agent.service.jobs.code.fingerprints import paths_in
from agent.service.jobs.code.work import Edits, as_upgraded, has_same_hook, has_same_spec, hooks_by_name
from prime._contract import CALL, IMPORTS

BEFORE_TASK: Final = frozenset({InstanceKind.SETUP, InstanceKind.PRE})
_MODULE: Final = re.compile(r"(?:^|\s)-m\s+([\w.]+)")  # as in `python -m etl.load`


def has_same_work(old: Bundle, new: Bundle, name: str) -> bool:
    """Return whether the task or step with a name is the same in two bundles, apart from their assets and files."""
    if old.namespace != new.namespace or old.job.name != new.job.name:
        return False
    return has_same_spec(as_upgraded(old, new), new, name)


def changed_steps(run: Run, old: Bundle, new: Bundle, edits: Edits) -> set[str]:
    """Return the steps whose work differs between the bundle of a run and a new one.

    A step changes with its spec, with the code of its function, and with a file or folder that its config names.
    For a failed step, new code and files are its correction, and it keeps its finished items. The files that it names
    change no other step either.
    """
    steps = tasks_of(new.job)
    failed = {instance.plan.in_job for instance in run.instances if instance.state is InstanceState.FAILED}
    edited_paths = set(edits.paths)
    for name in failed & steps.keys():
        edited_paths -= _named_paths(new, steps[name])
    without_corrections = Edits(edited_paths, edits.functions)

    changed = set()
    for name, step in steps.items():
        is_edited = name not in failed and _is_edited(new, step, without_corrections)
        if is_edited or not has_same_spec(old, new, name):
            changed.add(name)
    return changed


def changed_hooks(run: Run, old: Bundle, new: Bundle, edits: Edits) -> list[str]:
    """Return the hooks that succeeded before the task of a run, and whose work differs in a new bundle."""
    if old == new:
        return []
    hooks = hooks_by_name(new.job)
    succeeded = (instance.plan for instance in run.instances if instance.state is InstanceState.SUCCESS)
    names = (plan.name for plan in succeeded if plan.kind in BEFORE_TASK and plan.name in hooks)
    return [name for name in names if not has_same_hook(old, new, name) or _names_any(new, hooks[name], edits.paths)]


def _is_edited(bundle: Bundle, step: TaskSpec, edits: Edits) -> bool:
    """Return whether the edits include the function of a step, or another file that its config names."""
    kind = step_kind(step.config)
    if kind.kind is Kind.FUNCTION and kind.function in edits.functions:
        return True
    # The function's own module counts only through the code of that function.
    other_edits = set(edits.paths).difference(module_files(step))
    return _names_any(bundle, step, other_edits)


def _names_any(bundle: Bundle, spec: TaskSpec | HookSpec, edited_paths: Collection[str]) -> bool:
    """Return whether the config of a step or a hook names one of the edited files or folders."""
    if not _named_paths(bundle, spec).isdisjoint(edited_paths):
        return True
    in_commands = _paths_in_commands(bundle, spec)
    return any(_may_be_same(named, edited) for named in in_commands for edited in edited_paths)


def _named_paths(bundle: Bundle, step: TaskSpec | HookSpec) -> set[str]:
    """Return each value in the config of a step as a path, because any of them may name a file or a folder."""
    values = {normpath(text.strip()) for text in raw_config(bundle, step).values()}
    if step.requirements:
        values.add(entry_for(step.requirements))
    return values | _paths_in_commands(bundle, step)


def _paths_in_commands(bundle: Bundle, step: TaskSpec | HookSpec) -> set[str]:
    """Return the paths inside a step's config values, as in `python3 scripts/export.py`, if it starts beside them."""
    if not (has_workdir(bundle) or starts_beside_files(bundle, step)):
        return set()
    paths = set[str]()
    for key, text in raw_config(bundle, step).items():
        if key in (CALL, IMPORTS):
            continue
        paths.update(normpath(word.partition("*")[0]) for word in paths_in(text))  # `sql/*.sql` names its folder
        for module in _MODULE.findall(text):
            path = module.replace(".", "/")
            paths.update((f"{path}.py", f"{path}/__main__.py"))
    return paths


def _may_be_same(named: str, edited: str) -> bool:
    """Return whether a command can reach an edited path, also after `cd scripts` or through `$WORKSPACE/`."""
    return edited.endswith(f"/{named}") or named.endswith(f"/{edited}")
