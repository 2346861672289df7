"""Checks of the system for the commands that start a private agent."""

from __future__ import annotations

import os

from agent.cli.common import exit_on
from agent.cli.systems import refuse_windows
from agent.cli.terminal import formatting


def is_plain(what: str) -> bool:
    """Return whether the private agent runs in plain mode, and note it. Exits if no agent can run here.

    what: the thing that needs the agent, for the error.
    """
    refuse_windows(what)
    from agent.config.plain_mode import why_plain
    from agent.errors import ConfigError

    with exit_on(ConfigError):
        why = why_plain(os.environ)
    if why:
        formatting.note(f"plain mode, because {why}: memory limits have no effect")
    return bool(why)
