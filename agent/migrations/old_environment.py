"""The environment that 0.30.0 and earlier gave a task: Optimus' variable names, and values without outer spaces."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final, TypeVar

from agent.jobspec.bundle import Bundle, Place, place_of
from agent.jobspec.environment import WINDOW_DATES, Variable, environment_of
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, TaskSpec
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.render.launch import runs_own_code

_SPACED_BRANCH: Final = re.compile(r"\{\{-?\s*(?:if|else|with|range)\b[^}]*(?<!-)\}\}[ \t]|[ \t]\{\{\s*(?:else|end)\b")
_ACTION: Final = re.compile(r"""(\{\{(?:-\s)?)((?:"(?:\\.|[^"\\])*"|`[^`]*`|[^"`])*?)((?:\s-)?\}\})""")
_PRINTS_NOTHING: Final = re.compile(
    r"\s*(?:/\*|\$\w*\s*:?=|(?:if|else|end|range|with|break|continue|define|block|template)\b)"
)

SpecT = TypeVar("SpecT", bound=TaskSpec | HookSpec)


def with_old_variables(bundle: Bundle) -> Bundle:
    """Return a bundle whose plugins for the user's code have the old variables as their default config.

    Unlike `env`, that also reaches the commands in `dependencies`.
    """
    variables = {"PROJECT": bundle.project, "NAMESPACE": bundle.namespace, "JOB_NAME": bundle.job.name}
    if bundle.job.version >= 3:
        variables |= {name: f"{{{{ .{name} }}}}" for name in WINDOW_DATES}
    changed = {
        name: replace(plugin, default_config=variables | plugin.default_config)
        for name, plugin in bundle.plugins.items()
        if runs_own_code(plugin)
    }
    return replace(bundle, plugins=bundle.plugins | changed)


def may_pad_a_variable(bundle: Bundle) -> bool:
    """Return whether a value of `env` or `secrets` can start or end with a space or a tab."""
    job = bundle.job
    variables = (one for _path, spec in written_instances(job) for one in environment_of(job, spec).values())
    return any(_may_be_padded(variable.template) for variable in variables)


def with_trimmed_variables(bundle: Bundle) -> Bundle:
    """Return a bundle that sets such values in `config`, which trims them."""
    job = bundle.job
    steps = job.steps and tuple(_trimmed(bundle, step) for step in job.steps)
    hooks = tuple(_trimmed(bundle, hook) for hook in job.hooks)
    task = job.task if job.steps else _trimmed(bundle, job.task)
    return replace(bundle, job=replace(job, task=task, steps=steps, hooks=hooks))


def _may_be_padded(template: str) -> bool:
    return "{{" in template or template.strip("\r\n") != template.strip()


def _trimmed(bundle: Bundle, spec: SpecT) -> SpecT:
    if step_kind(spec.config).kind is Kind.SPLIT:  # it only imports the module, and runs without a broken variable
        return spec
    moved = {
        name: _with_empty_nil(variable.template)
        for name, variable in environment_of(bundle.job, spec).items()
        if _may_be_padded(variable.template) and _fits_config(bundle, variable)
    }
    return replace(spec, config=moved | spec.config)


def _fits_config(bundle: Bundle, variable: Variable) -> bool:
    """Return whether moving a variable does more good than harm.

    An error in the task's `config`, such as a missing secret, would also stop the hooks that report failures or clean
    up. That is worth risking only for a template whose own text has the spaces.
    """
    template = variable.template
    has_own_spaces = template.strip("\r\n") != template.strip() or bool(_SPACED_BRANCH.search(template))
    return has_own_spaces or not (variable.of_job and _has_hook_for_failures(bundle))


def _with_empty_nil(template: str) -> str:
    """Return a template that prints nothing for nil, as `env` does. In `config`, printing nil is an error."""

    def guarded(action: re.Match[str]) -> str:
        opening, value, closing = action.groups()
        if _PRINTS_NOTHING.match(value):
            return action[0]
        return opening + " $printed := " + value + " }}{{ if ne $printed nil }}{{ $printed }}{{ end " + closing

    return _ACTION.sub(guarded, template)


def _has_hook_for_failures(bundle: Bundle) -> bool:
    return any(place_of(hook, bundle.plugins[hook.name]) in (Place.FAIL, Place.TEARDOWN) for hook in bundle.job.hooks)
