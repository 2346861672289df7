"""The table of an agent's settings, for docs/reference/settings.md."""

from __future__ import annotations

import re
from dataclasses import MISSING

from agent.config.sources import BY_KEY


def settings(_now: str) -> str:
    """A row each."""
    lines = ["| key | default | description |", "|---|---|---|"]
    for setting in BY_KEY.values():
        default = "required" if setting.default is MISSING else setting.default_text and f"`{setting.default_text}`"
        links = re.sub(r"docs/([\w/-]+\.md)", r"[\1](../\1)", setting.help)
        lines.append(f"| `{setting.key}` | {default} | {links} |")
    return "\n".join(lines)
