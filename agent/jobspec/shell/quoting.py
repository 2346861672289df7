"""How each part of a script is quoted, and which characters the shell interprets there."""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from agent.jobspec.shell.grammar import syntax_tree

if TYPE_CHECKING:
    from tree_sitter import Node as Parsed


class Quoting(Enum):
    """The rules by which the shell reads a piece of text."""

    NONE = auto()
    ASSIGNMENT = auto()  # unquoted, but without wildcards and braces, as in NAME=text
    SINGLE = auto()
    ESCAPES = auto()  # $'text'
    DOUBLE = auto()
    DOCUMENT = auto()  # after <<END
    LITERAL_DOCUMENT = auto()  # after <<'END'
    COMMENT = auto()


_ENDS_WORD: Final = r"""[ \t\n|&;<>()`\\"']"""
_EXPANSION: Final = r"`|\$[\w{(\[@*#?!$-]"
_UNQUOTED: Final = rf"""{_ENDS_WORD}|{_EXPANSION}|\$["']|(?<![^\s=:])~|(?<![^\s;&|(])#"""
_INTERPRETED: Final = {
    Quoting.NONE: rf"{_UNQUOTED}|[*?[]|\{{[^{{}}]*(,|\.\.)",
    Quoting.ASSIGNMENT: _UNQUOTED,
    Quoting.SINGLE: "'",
    Quoting.ESCAPES: r"['\\]",
    Quoting.DOUBLE: rf'"|{_EXPANSION}|\\[$`"\\\n]',
    Quoting.DOCUMENT: rf"{_EXPANSION}|\\[$`\\\n]",
    Quoting.LITERAL_DOCUMENT: "(?!)",
    Quoting.COMMENT: r"\n",
}
_URL: Final = re.compile(r"\w+://[\w./:@%?=\[\]+,-]*")  # its wildcards match no file, so the shell leaves them
_BY_TYPE: Final = {
    "raw_string": Quoting.SINGLE,
    "ansi_c_string": Quoting.ESCAPES,
    "string": Quoting.DOUBLE,
    "comment": Quoting.COMMENT,
    "variable_assignment": Quoting.ASSIGNMENT,
    "array": Quoting.NONE,
    "command_substitution": Quoting.NONE,
    "process_substitution": Quoting.NONE,
}


class Context(NamedTuple):
    """The surroundings of a piece of text.

    Attributes:
        closers: patterns for what an enclosing `${...}` or pair of backticks interprets as well.
        delimiter: the line that ends an enclosing here-document.
        strips_tabs: that here-document was opened with `<<-`.
    """

    quoting: Quoting = Quoting.NONE
    closers: frozenset[str] = frozenset()
    delimiter: str = ""
    strips_tabs: bool = False

    def changes(self, before: str, value: str, after: str) -> bool:
        """Return whether the shell would interpret any of a value. before, after: the characters beside it."""
        if self.delimiter and self.delimiter in (line.lstrip("\t") for line in value.split("\n")):
            return True
        if self.strips_tabs and "\n\t" in before + value:
            return True
        quoting = Quoting.ASSIGNMENT if self.quoting is Quoting.NONE and _URL.fullmatch(value) else self.quoting
        found = re.compile("|".join([_INTERPRETED[quoting], *self.closers])).search(before + value + after, len(before))
        return found is not None and found.start() < len(before + value)


class Span(NamedTuple):
    """A piece of a script, including its quotes."""

    start: int
    end: int
    context: Context


def spans(script: str) -> Iterator[Span]:
    """Yield all pieces of a script in order. Text that cannot be parsed counts as unquoted."""
    position = 0
    context = Context()
    for start, following in _boundaries(script):
        if start > position:
            yield Span(position, start, context)
            position = start
        context = following
    yield Span(position, len(script), context)


def _boundaries(script: str) -> Iterator[tuple[int, Context]]:
    """Yield each offset at which the context changes, with the new context."""
    root = syntax_tree(script)
    pending: list[tuple[Parsed | int, Context]] = [(root, Context())] if root else []
    while pending:
        node, outer = pending.pop()
        if isinstance(node, int):
            yield node, outer
            continue
        inner = _inside(script, node, outer)
        if inner is not outer:
            yield _start(script, node), inner
            pending.append((node.end_byte, outer))
        pending += ((child, inner) for child in reversed(node.named_children))


def _start(script: str, node: Parsed) -> int:
    """Return where a node starts. The grammar skips the white space at the start of a here-document."""
    if node.type != "heredoc_body":
        return node.start_byte
    before = node.prev_sibling
    assert before is not None
    return script.find("\n", before.end_byte) + 1


def _inside(script: str, node: Parsed, outer: Context) -> Context:
    """Return the context inside a node."""
    if node.type == "heredoc_body":
        return _inside_document(script, node, outer)
    if node.type == "expansion":
        return outer._replace(closers=outer.closers | {"}"})
    if node.type == "command_substitution" and node.children[0].type == "`":
        return outer._replace(quoting=Quoting.NONE, closers=outer.closers | {r"`|\\[$`\\]"})
    return outer._replace(quoting=_BY_TYPE[node.type]) if node.type in _BY_TYPE else outer


def _inside_document(script: str, body: Parsed, outer: Context) -> Context:
    assert body.parent is not None
    parts = {part.type: script[part.start_byte : part.end_byte] for part in body.parent.children}
    written = parts.get("heredoc_start", "")
    delimiter = re.sub(r"""['"\\]""", "", written)
    quoting = Quoting.DOCUMENT if delimiter == written else Quoting.LITERAL_DOCUMENT
    return outer._replace(quoting=quoting, delimiter=delimiter, strips_tabs="<<-" in parts)
