"""Texts for people."""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import Final

NAMES_MAX: Final = 5


def file_text(data: bytes) -> str:
    """Return the text of a file without its final line end and without the byte order mark of Windows editors.

    Raises UnicodeDecodeError.
    """
    text = data.decode("utf-8-sig")
    return text.removesuffix("\r\n") if text.endswith("\r\n") else text.removesuffix("\n")


def listed(names: Collection[str], at_most: int = NAMES_MAX) -> str:
    """Return `a, b, c`; of a longer list the first names, and how many more there are."""
    first = ", ".join(islice(names, at_most))
    return first if len(names) <= at_most else f"{first} and {len(names) - at_most} more"


def printable(text: str) -> str:
    """Return a text as one line: line ends and other control characters become spaces."""
    return "".join(character if character.isprintable() else " " for character in text)


def keeping_their_code(count: int) -> str:
    """Return the line of a plan, and the note of an apply, about jobs whose files change only outside their code."""
    if count == 1:
        return "1 job has file changes but no code changes"
    return f"{count} jobs have file changes but no code changes"


def with_hint(message: str, hint: str) -> str:
    """Return a message that includes its hint, for programs and pipes, which get only the message."""
    if not hint or f"; {hint}" in message:  # a copy of an error has it already
        return message
    return f"{message}; {hint}"
