"""The options of a command that its suggested commands repeat. Agents write many suggestions, and cannot know them."""

from __future__ import annotations

import re
import shlex
from typing import Final

import click

REPEATED: Final = "prime.repeated"  # key of {option: value} in the context that all commands share
_COMMAND: Final = r"(?:(?<=`)|(?<=: )|(?<=, or )|^)prime (?P<words>[^`;\n]+?)(?=[`;\n]|, |\. | \(|$)"


def completed(text: str) -> str:
    """Return a text with these options in each command that takes them.

    A command stands in backticks, after a colon or alone. It ends with its sentence, or at a comma or semicolon.
    """
    context = click.get_current_context(silent=True)
    if context is None or not context.meta.get(REPEATED):
        return text

    def complete(match: re.Match[str]) -> str:
        words = match["words"].split()
        if "--help" in words or not _asks_cluster(context.find_root(), words):
            return match[0]
        missing = [word for pair in context.meta[REPEATED].items() if pair[0] not in words for word in pair]
        return f"{match[0]} {shlex.join(missing)}".rstrip()

    return re.sub(_COMMAND, complete, text)


def _asks_cluster(root: click.Context, words: list[str]) -> bool:
    command = root.command
    for word in words:
        if not isinstance(command, click.Group) or (below := command.get_command(root, word)) is None:
            break
        command = below
    is_whole = not isinstance(command, click.Group) or command.invoke_without_command
    return is_whole and any("--context" in option.opts for option in command.params)
