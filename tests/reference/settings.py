"""The table of an agent's settings, for docs/reference/settings.md."""

from __future__ import annotations

from agent.config import sources


def settings(_now: str) -> str:
    """A row each."""
    return "\n".join(sources.reference())
