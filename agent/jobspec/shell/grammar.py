"""Parses a script with tree-sitter's grammar for bash."""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tree_sitter import Language, Node

# The grammar reads `_` in place of these, so that a byte's offset is also its character's, and to avoid two bugs.
_MISREAD: Final = re.compile(
    r"""[^\x01-\x7f]
    | (?<=`)[ \t](?=`)  # it would merge `a` `b` into one command
    | ^\\(?=\w)         # it would append \cp to the previous line
    """,
    re.VERBOSE | re.MULTILINE,
)
_END_OF_PIPELINE: Final = re.compile(r"(?<![|\\\s])[ \t]*\n")
_CHUNK_BYTES: Final = 64
# Recovering from a syntax error can take quadratic time (P12).
_READS_OF_CHUNK_MAX: Final = 50  # on average
_PIPES_MAX: Final = 500  # in one pipeline


def syntax_tree(script: str) -> Node | None:
    """Return the root of a script's tree, or None if that takes too long. Its offsets count characters."""
    from tree_sitter import Parser

    if any(line.count("|") > _PIPES_MAX for line in _END_OF_PIPELINE.split(script)):
        return None
    source = _MISREAD.sub("_", script).encode() + b"\n"
    reads_left = (len(source) // _CHUNK_BYTES + 10) * _READS_OF_CHUNK_MAX

    def read(offset: int, _point: object) -> bytes:
        nonlocal reads_left
        reads_left -= 1
        return source[offset : offset + _CHUNK_BYTES] if reads_left > 0 else b""

    tree = Parser(_bash()).parse(read)
    return tree.root_node if reads_left > 0 else None


@cache
def _bash() -> Language:
    import tree_sitter_bash
    from tree_sitter import Language

    return Language(tree_sitter_bash.language())
