"""The parts of an instance's config that its task takes literally, so that a `$NAME` in them is a mistake."""

from __future__ import annotations

import re
from typing import Final

from agent.jobspec.files.plugin import Plugin
from agent.jobspec.jobspec import HookSpec, TaskSpec

_VARIABLE: Final = re.compile(r"\$(\w+|\{\w+\})")  # as `os.path.expandvars` finds it
_BRACED_VARIABLE: Final = re.compile(r"\$\{[A-Z0-9_]+\}")  # as uv finds it
_DATABASE_PATH: Final = re.compile(r"^\s*(duckdb|sqlite|sqlite\+pysqlite|\{\{.*?\}\}):///[^?]*", re.IGNORECASE)
_PACKAGE_URL: Final = re.compile(r"://\S+")


def literal_config(spec: TaskSpec | HookSpec, plugin: Plugin) -> dict[str, str]:
    """Return an instance's config without its script, and without the variables that its task expands."""
    config = spec.config.items()
    return {name: _literal_part(plugin.origin, name, text) for name, text in config if name != plugin.script_key}


def _literal_part(origin: str, name: str, text: str) -> str:
    if origin == "sql" and name == "URL":
        return _DATABASE_PATH.sub(lambda path: _VARIABLE.sub("", path[0]), text)
    if origin and name == "PACKAGES":
        return _PACKAGE_URL.sub(lambda url: _BRACED_VARIABLE.sub("", url[0]), text)
    if origin == "airflow" and name.startswith("AIRFLOW__"):
        return _VARIABLE.sub("", text)
    return text
