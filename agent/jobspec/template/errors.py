"""The errors of templates.

TemplateError            the text cannot be parsed, or cannot be rendered with this context
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

UNFINISHED: Final = "unexpected EOF"
"""The message if the text ends before a block does."""

STRING_AS_TRUTH: Final = "a string cannot be used as true or false"

PRINTS_NIL: Final = "cannot print a missing or null value"

_HINTS: Final = {
    PRINTS_NIL: '; test it with `if`, or supply a default, as in {{ or VALUE "default" }}',
    UNFINISHED: ": what begins with if, range, with, define or block needs an {{ end }}",
    "bad character U+002D '-'": (
        """: a name with '-' needs index, as in {{ index .tasks "my-hook" "outputs" "rows" }}"""
    ),
}


class TemplateError(Exception):
    """The template cannot be parsed or rendered. `str(error)` is the message that Go's text/template would print.

    Attributes:
        name: the name of the template.
        line: the line, from 1.
        column: the byte in that line, from 0, as in Go.
        key: the key or function that caused the error, or None.
        message: the problem without its place.
        known: the existing names if `key` is not one of them. It is empty if they must not be shown.
    """

    def __init__(
        self,
        text: str,
        *,
        name: str,
        line: int,
        column: int,
        message: str,
        key: str | None = None,
        known: Iterable[str] = (),
    ) -> None:
        super().__init__(text)
        self.name = name
        self.line = line
        self.column = column
        self.message = message
        self.key = key
        self.known = tuple(known)

    @property
    def hint(self) -> str:
        """What to do, for messages of Go that do not say it, else ""."""
        return _HINTS.get(self.message, "")


class ValueRefused(Exception):
    """A literal, a value or a call is refused.

    Only used in this package: code that knows the place raises TemplateError.
    """

    def __init__(self, message: str, key: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.key = key
