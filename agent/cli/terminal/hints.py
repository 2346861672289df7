"""The layout of an error on a terminal: first the problem, then its fix on a `hint:` line."""

from __future__ import annotations

import re
import sys
from typing import Final

_VERBS: Final = (
    "add|annotate|apply|ask|call|cancel|change|check|choose|convert|copy|correct|create|declare|define|delete|did you|"
    "fix|for|give|if|import|install|keep|leave|list|lower|make|move|name|omit|pass|put|quote|raise|remove|rename|repeat|"
    "replace|restore|retry|return|run|save|see|select|set|shorten|split|start|stop|to|try|upgrade|use|wait|write"
)
_QUOTED: Final = r"""`[^`]*`|"[^"]*"|(?<!\w)'[^']*'"""


def hinted(message: str) -> str:
    """Return an error message for stderr. Its fix is the first clause that gives an instruction.

    A pipe or a file gets the message unchanged, because scripts and pipeline tests match it.
    """
    if not sys.stderr.isatty():
        return message
    for match in re.finditer(rf"{_QUOTED}|[;.] (?=(?:{_VERBS}) )", message, re.IGNORECASE):
        if match[0][0] in ";.":
            fix = message[match.end() :]
            return f"{message[: match.start()]}\nhint: {fix[0].lower()}{fix[1:]}"
    return message
