"""The warning about a config of a shipped plugin that is not written in capitals, so that the plugin never reads it."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from agent.jobspec.files.plugin import Plugin

_OF_PACKAGES: Final = ("INSTALL", "PACKAGES", "PYTHON", "REQUIREMENTS")
READ_BY: Final = {
    "dbt": (*_OF_PACKAGES, "ARGS", "DIR", "IMAGE", "INCREMENTAL", "MODELS", "REPLACE_BATCHES", "TABLE_STATS"),
    "python": (*_OF_PACKAGES, "ARGS"),  # a script may well have its own variables `file` and `image`
    "sql": (
        *_OF_PACKAGES,
        *("CHECKS", "COMPARE", "CONNECT_ARGS", "DATABASE", "DIALECT", "FILE", "IMAGE", "KEEP_PERCENT"),
        *("QUERY", "SPLIT", "TABLE", "TRANSACTION", "URL"),
    ),
}


def miswritten_names(config: Collection[str], plugin: Plugin) -> Iterator[tuple[str, str]]:
    """Yield each such name with its warning. If the config also has it in capitals, it is the user's own variable."""
    missing = set(READ_BY.get(plugin.origin, ())).difference(config)
    for name in config:
        if name.upper() in missing:
            yield name, f"the {plugin.name} plugin ignores this key; rename it to {name.upper()}"
