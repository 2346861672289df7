"""Whether `prime dev` and `prime test` start their agents in plain mode (docs/design/tasks.md#plain-mode)."""

from __future__ import annotations

from collections.abc import Mapping

from agent.config.settings import SETTINGS
from agent.errors import ConfigError
from executors.plain.choice import lack_of_system


def why_plain(environment: Mapping[str, str]) -> str:
    """Return the reason for plain mode; "" = the agents are those of production. Raises ConfigError."""
    setting = SETTINGS["plain"]
    text = environment.get(setting.variable) or "false"
    try:
        return f"{setting.variable} is set" if setting.kind.read(text) else lack_of_system()
    except ValueError as error:
        raise ConfigError(f"{setting.variable}={text}: {error}") from error
