"""The checks of `requirements`. Their problems have a key, but no place yet."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.render.compile import spec_file


def requirements_problems(bundle: Bundle) -> Iterator[Problem]:
    """Yield an error for each instance with `requirements` that is not a shell command on an agent's host."""
    for path, spec in written_instances(bundle.job):
        if not spec.requirements:
            continue
        plugin = bundle.plugins[spec.name]
        if not plugin.is_shell:
            message = f"only applies to the built-in shell plugin, but this instance uses {plugin.name}"
            cure = "set REQUIREMENTS in its config instead" if plugin.origin else "install the packages in its image"
        elif (executor := executor_of(bundle, spec)) != "process":
            message = f"installs packages on an agent's host, but this instance uses the {executor} executor"
            cure = "use `executor: process`, or a container task whose image has the packages"
        else:
            continue
        yield Problem(spec_file(bundle.job), 1, 1, f"{path}.requirements", message, hint=cure)
