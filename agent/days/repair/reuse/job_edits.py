"""Which steps of an earlier run have to run again, because the job was edited since."""

from __future__ import annotations

import re
from posixpath import normpath
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.python_calls import Kind, module_files, step_kind
from agent.jobspec.render.compile import raw_config
from agent.jobspec.workdir import has_workdir
from agent.runtable.rows.model import InstanceState, Run
from agent.service.jobs.code.fingerprints import paths_in
from agent.service.jobs.code.work import Edits, as_upgraded, has_same_spec
from prime._contract import CALL, IMPORTS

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


def _is_edited(bundle: Bundle, step: TaskSpec, edits: Edits) -> bool:
    """Return whether the edits include the function of a step, or another file that its config names."""
    kind = step_kind(step.config)
    if kind.kind is Kind.FUNCTION and kind.function in edits.functions:
        return True
    # The function's own module counts only through the code of that function.
    other_edits = set(edits.paths).difference(module_files(step))
    if not other_edits.isdisjoint(_named_paths(bundle, step)):
        return True
    in_commands = _paths_in_commands(bundle, step)
    return any(_may_be_same(named, edited) for named in in_commands for edited in other_edits)


def _named_paths(bundle: Bundle, step: TaskSpec) -> set[str]:
    """Return each value in the config of a step as a path, because any of them may name a file or a folder."""
    values = {normpath(text.strip()) for text in raw_config(bundle, step).values()}
    return values | _paths_in_commands(bundle, step)


def _paths_in_commands(bundle: Bundle, step: TaskSpec) -> set[str]:
    """Return the paths inside a step's config values, as in `python3 scripts/export.py`, if its job has `workdir`."""
    if not has_workdir(bundle):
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
