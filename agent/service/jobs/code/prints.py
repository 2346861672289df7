"""Source texts without their comments and layout, in forms that can be hashed."""

from __future__ import annotations

import ast
import hashlib
import re
from collections.abc import Iterable, Iterator
from typing import Final

from agent.runtable.rows.code_rows import DIGEST_BYTES
from agent.service.jobs.code.parsing import syntax_tree

UNPARSABLE: Final = (SyntaxError, ValueError, RecursionError, MemoryError)  # such as the syntax of a newer Python
_LAYOUT_FIELDS: Final = frozenset({"ctx", "kind", "type_comment", "type_ignores", "str"})  # of nodes
_EAGER_IMPORT: Final = ("is_lazy", 0)  # Python 3.15 adds this field to ordinary imports
_ACTION: Final = re.compile(r"\{\{.*?(?:\}\}|\Z)", re.DOTALL)
_TEMPLATE_MARKS: Final = ("{{", "{%")  # in a comment too, they are rendered

# Each finds the comments of a language, and the literals in which a comment cannot begin.
_SQL: Final = re.compile(
    r"""
    (?P<comment> --[^\n]* | /\*(?![+!]) .*? (?:\*/|\Z) )  # a hint is no comment
    | '[^']*+'? | "[^"]*+"? | `[^`]*+`?
    | (?P<tag>\$[A-Za-z_]*+\$) .*? (?:(?P=tag)|\Z)
    """,
    re.DOTALL | re.VERBOSE,
)
_SHELL: Final = re.compile(
    r"""
    \A\#![^\n]*
    | (?P<comment> (?<!\S) \#[^\n]* )
    | \\. | '[^']*+'? | "(?:\\.|[^"\\])*+"?
    | (?<!<) <<-?[ \t]*+ ['"\\]? (?P<end>[A-Za-z_]\w*+) .*? (?:\n\t*+(?P=end)(?=\r?\n)|\Z)  # a here-document
    """,
    re.DOTALL | re.VERBOSE,
)


def digest_of(texts: Iterable[str]) -> str:
    """Return a hash of some texts in their order."""
    found = hashlib.sha256()
    for text in texts:
        data = text.encode(errors="surrogatepass")
        found.update(b"%d:%b" % (len(data), data))
    return found.digest()[:DIGEST_BYTES].hex()


# -- Python ------------------------------------------------------------------------------------------------------------


def is_filler(node: object) -> bool:
    """Return whether a node is a statement without an effect: a docstring, `...` or `pass`."""
    return isinstance(node, ast.Pass) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def of_tree(tree: ast.AST) -> str:
    """Return a syntax tree as a text, without docstrings.

    Unlike `ast.dump`, it leaves out empty fields. A newer Python, whose nodes have more fields, gives the same text.
    """
    words: list[str] = []
    _add_words(tree, words)
    return " ".join(words)


def _add_words(value: object, words: list[str]) -> None:
    if not isinstance(value, ast.AST):
        words.append(ascii(value))
        return
    words.append(f"({type(value).__name__}")
    for name, field in ast.iter_fields(value):
        if field is None or name in _LAYOUT_FIELDS or (name, field) == _EAGER_IMPORT:
            continue
        members = [one for one in field if not is_filler(one)] if isinstance(field, list) else [field]
        if members:
            words.append(f"{name}=")
        for member in members:
            _add_words(member, words)
    words.append(")")


def of_python(source: bytes, *, is_template: bool) -> str:
    """Return a whole Python file. A template that is no valid Python before it is rendered counts like a script."""
    text = source.decode(errors="surrogateescape")
    try:
        printed = of_tree(syntax_tree(source))
    except UNPARSABLE:
        return of_shell(text)
    actions = _ACTION.findall(text) if is_template else []  # also those in comments, such as {{ if }}
    return "\n".join([printed, *actions])


# -- SQL and shell -----------------------------------------------------------------------------------------------------


def of_sql(text: str) -> str:
    """Return SQL without its blank lines and the lines that have only a comment."""
    return "\n".join(_lines_with_code(text, _SQL))


def of_shell(text: str) -> str:
    """Return a script without its blank lines and the lines that have only a comment."""
    return "\n".join(_lines_with_code(text, _SHELL))


def _lines_with_code(text: str, tokens: re.Pattern[str]) -> Iterator[str]:
    """Yield the lines that have code, or a part of a literal. A blank line inside a quoted text is data."""
    masked = tokens.sub(_masked, text)
    for line, masked_line in zip(text.split("\n"), masked.split("\n"), strict=True):
        if masked_line.strip():
            yield line


def _masked(token: re.Match[str]) -> str:
    """Return as many lines as a token has: empty ones for a comment, and filled ones for a literal."""
    is_comment = token["comment"] is not None and not any(mark in token[0] for mark in _TEMPLATE_MARKS)
    filling = "" if is_comment else "x"
    return "\n".join([filling] * (token[0].count("\n") + 1))
