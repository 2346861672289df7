"""The config values of a task that a single run can override."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from agent.jobspec.environment import written_config
from agent.jobspec.files.plugin import SHELL, Plugin
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.render.launch import OWN_VARIABLES

COMPUTED: Final = OWN_VARIABLES | {
    "DSTART",
    "DEND",
    "EXECUTION_TIME",
    "JOB_DESTINATION",
    "START_DATE",
    "END_DATE",
    "SCHEDULE_TIME",
    "SCHEDULE_DATE",
}
"""Variables that a task gets from prime, whatever its config says."""
_VARIABLE: Final = re.compile(r"\$\{?([A-Za-z_][A-Za-z0-9_]*)")


@dataclass(frozen=True, slots=True)
class ConfigNames:
    """The names by which a run can override a task's config.

    Args:
        config: the names in the job's config and in the plugin's default config.
        variables: further names that the task's scripts read, such as LIMIT in `${LIMIT:-100}`. None: not known.
        more: whether the task may read names that are in neither, because a program of its plugin reads them.
    """

    config: frozenset[str]
    variables: frozenset[str] | None
    more: bool = False


def config_names(job: JobSpec, plugins: Mapping[str, Plugin], script: str = "") -> ConfigNames:
    """Return the names that a job's task or one of its steps knows.

    Args:
        plugins: by name; those that do not exist are missing.
        script: the text of the asset that the task runs (`plugin.script_asset`).
    """
    tasks = tasks_of(job).values()
    config = [pair for task in tasks for pair in written_config(job, task).items()]
    names = {key for key, _text in config}
    texts = [script, *(text for _key, text in config)]
    used = {task.name for task in tasks}
    for plugin in (plugins[name] for name in used & plugins.keys()):
        names |= {*plugin.default_config, plugin.image_key, plugin.script_key} - {""}
        scripts = [version.entrypoint.script for version in plugin.versions.values()]
        texts += [*plugin.default_config.values(), *plugin.command, *scripts]
    read = {name for text in texts for name in _VARIABLE.findall(text)}
    return ConfigNames(frozenset(names), frozenset(read - names - COMPUTED), any(map(reads_more, used)))


def reads_more(task: str) -> bool:
    """Return whether a task may read names that prime cannot see. task: the name of its plugin."""
    return task != SHELL.name
