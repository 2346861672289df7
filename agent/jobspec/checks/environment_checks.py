"""The checks of `env` and `secrets` that need the job's plugins."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.check_names import Check
from agent.jobspec.checks.config_names import READ_BY
from agent.jobspec.environment import Variable, written_variables
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.files.unexpanded import IN_JOB, unexpanded
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from prime._contract import WARM_START

_OF_SHIPPED_PLUGINS: Final = ("INSTALL", "PACKAGES", "PYTHON", "REQUIREMENTS", WARM_START)


def environment_problems(job: JobSpec, plugins: Mapping[str, Plugin]) -> Iterator[Problem]:
    """Yield the problems of a job's entries. They have a key, but no place yet."""
    readers: dict[str, str] = {}  # a plugin of the job that reads each setting
    for path, instance in written_instances(job):
        plugin = plugins.get(instance.name)
        own = dict.fromkeys(_settings_of(plugin), instance.name) if plugin is not None else {}
        readers |= own
        for variable in written_variables(instance):
            yield from _problems(variable, variable.key(path), own)
    for variable in written_variables(job):
        yield from _problems(variable, variable.key(""), readers)


def _problems(variable: Variable, key: str, readers: Mapping[str, str]) -> Iterator[Problem]:
    name = variable.name
    if name in readers:
        message = f"{name} is a setting of the {readers[name]} plugin"
        written = f' as {name}: "{variable.template}"' if variable.is_secret else ""
        yield Problem("", 1, 1, key, message, hint=f"set it in the task's `config`{written}, or choose another name")
    elif warning := unexpanded(variable.template, IN_JOB):
        yield Problem("", 1, 1, key, warning, Severity.WARNING, check=Check.NOT_EXPANDED)


def _settings_of(plugin: Plugin) -> set[str]:
    """Return the config keys that a plugin itself reads."""
    settings = {*plugin.default_config, plugin.image_key, plugin.script_key}
    if plugin.origin:
        settings.update(_OF_SHIPPED_PLUGINS, READ_BY.get(plugin.origin, ()))
    return settings
