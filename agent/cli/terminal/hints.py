"""The layout of an error on a terminal: first the problem, then its fix on a `hint:` line."""

from __future__ import annotations

import re
import sys
from typing import Final

from agent.util.text import with_hint

_VERBS: Final = (
    "add|annotate|apply|ask|call|cancel|change|check|choose|convert|copy|correct|create|declare|define|delete|did you|"
    "fix|for|give|if|import|install|keep|leave|list|lower|make|move|name|omit|pass|put|quote|raise|remove|rename|repeat|"
    "replace|restore|retry|return|run|save|see|select|set|shorten|split|start|stop|to|try|upgrade|use|wait|write"
)
_QUOTED: Final = r"""`[^`]*`|"[^"]*"|(?<!\w)'[^']*'"""


def hinted(message: str, hint: str = "") -> str:
    """Return an error message for stderr. A pipe or a file gets one line, because scripts and pipeline tests match it.

    If the error carries no `hint`, the first clause that gives an instruction serves as one.
    """
    message = with_hint(message, hint)
    if not sys.stderr.isatty():
        return message
    if hint:
        problem, _hint, suffix = message.rpartition(f"; {hint}")
        return f"{problem}{suffix}\nhint: {hint}"
    for match in re.finditer(rf"{_QUOTED}|[;.] (?=(?:{_VERBS}) )", message, re.IGNORECASE):
        if match[0][0] in ";.":
            fix = message[match.end() :]
            return f"{message[: match.start()]}\nhint: {fix[0].lower()}{fix[1:]}"
    return message
