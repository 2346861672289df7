"""The copies of shipped plugins that earlier releases made. A copy keeps the programs of its release."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Problem
from agent.jobspec.files.plugin import Plugin, parse_plugin

_RENAMED: Final = {  # the first programs of copies up to 0.22.0
    "programs/sql_start.py": "programs/sql/start.py",
    "programs/dbt_start.py": "programs/dbt/start.py",
}
_SINCE_0_31: Final = "lib/prime/_agent_versions.py"


def load_plugin(text: str, file: str, *, is_applied: bool = False) -> tuple[Plugin | None, tuple[Problem, ...]]:
    """Parse a project's plugin, which may be a copy from any release. See `parse_plugin`."""
    plugin, problems = parse_plugin(text, file, is_applied=is_applied)
    return plugin and with_program_names(plugin), problems


def with_program_names(plugin: Plugin) -> Plugin:
    """Return a plugin whose first program also has today's name, which says what it is a copy of.

    The old name stays, because the copy's own command refers to it.
    """
    programs = plugin.programs or {}
    added = {new: programs[old] for old, new in _RENAMED.items() if old in programs}
    return replace(plugin, programs=added | programs) if added else plugin


def variables_without_run(bundle: Bundle, plugin: Plugin) -> dict[str, str]:
    """Return the variables in which an old copy of `airflow` looks for its mounts if there is no run to ask."""
    if plugin.origin != "airflow" or _SINCE_0_31 in (plugin.programs or {}):
        return {}
    return {"PROJECT": bundle.project, "NAMESPACE": bundle.namespace}
