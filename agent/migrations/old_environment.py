"""The environment that 0.30.0 and earlier gave a task: Optimus' variable names, and values without outer spaces."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.environment import WINDOW_DATES, environment_of
from agent.jobspec.instances import written_instances
from agent.jobspec.render.launch import runs_own_code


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
    """Return a bundle that trims such values.

    Moving them to `config` would trim them too, but a missing secret would then stop the fail and teardown hooks.
    """
    return replace(bundle, trims_env=True)


def _may_be_padded(template: str) -> bool:
    return "{{" in template or template.strip("\r\n") != template.strip()
