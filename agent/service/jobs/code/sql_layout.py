"""SQL in a normal form that ignores line endings and whitespace between tokens.

The dialect is unknown. If dialects could disagree on where a string or comment ends, all whitespace counts.
"""

from __future__ import annotations

import re
from typing import Final

from agent.service.jobs.code import prints

_TEMPLATE: Final = r"""
    \{[{%] (?>(?: "[^"'\\\n]*+" | '[^"'\\\n]*+' | (?![}%]\}) [^"'`] )*) [}%]\}
"""
_TOKEN: Final = re.compile(
    rf"""
      (?P<space> [ \t\r\n]++ )
    | (?P<line_comment>
        -- (?>(?: {_TEMPLATE} | (?!\{{[{{%]) [^\r\n] )*) (?=\r?\n|\Z)
        | (?:\#|//) (?>(?: [^\r\n'"`$*{{\[] | '[^'\\\r\n]*+' )*) (?=\r?\n|\Z)  # an operator in some dialects
      )
    | (?P<block_comment> /\* (?>(?: (?!/\*|\*/) . )*) \*/ )
    | (?P<template> {_TEMPLATE} )
    | (?P<string>
        (?!'{{3}}|"{{3}}) (?P<quote>['"`])
        (?>(?: {_TEMPLATE} | \\ (?!(?P=quote)) . | (?!(?P=quote)|\{{[{{%]) [^\\] )*) (?P=quote)
        | (?P<tag> \$ (?!\d) \w*+ \$ ) .*? (?P=tag)
        | \[ [^\[\]'"`$/{{#-]*+ \] (?!\])  # a quoted name, or a subscript
      )
    | (?P<unsure> ['"`\\\#] | -- | /[*/] | \{{[{{%\#] | \$\w*+\$ | [nN]?[qQ]' | \[ (?!\s*+['"\[]) )
    | (?P<word> \d[\d.]*+[eE][+-]\d++ | \w++ )
    | (?P<separator> [(),;] )
    | (?P<operator> [-+*/=<>!|] )
    | (?P<other> . )
    """,
    re.DOTALL | re.VERBOSE,
)
_DEPENDS_ON_LAYOUT: Final = re.compile(
    r"""
      \bfrom\s++stdin\b | \bformat\s++(?:csv|tsv|tabseparated)  # inline data
    | ^[ \t]*+ (?: (?:go|/) [ \t\r]*+$ | delimiter\b | \.[a-z] )  # client commands
    | \{\{-?\s*+(?:define|block)\b | \{%-?\s*+end(?:set|macro|filter|call)\b  # text that may end up in a string
    """,
    re.IGNORECASE | re.MULTILINE | re.VERBOSE,
)
_PLAIN_COMMENT: Final = re.compile(r"(?:--|/\*(?![+!]))(?!.*\{[{%])", re.DOTALL)  # without a hint or a template
_END_OF_LINE: Final = re.compile(r"[ \t\r]*+(?:\n|\Z)")


def normalized_sql(text: str) -> str:
    """Return a text that is equal for queries that differ only in layout, or in lines with only a comment."""
    if _DEPENDS_ON_LAYOUT.search(text):
        return prints.of_sql(text)
    pieces = []
    previous_kind = ""
    space = "\n"
    for token in _TOKEN.finditer(text):
        kind = token.lastgroup or ""
        if kind == "unsure":
            return prints.of_sql(text)
        if kind == "space":
            space = "\n" if "\n" in space + token[0] else " "
        elif not (space == "\n" and _is_comment_to_end_of_line(token)):
            if previous_kind and space:
                pieces.append(_significant_space(previous_kind, space, kind))
            pieces.append(token[0].replace("\r\n", "\n") if kind == "block_comment" else token[0])
            previous_kind = kind
            space = ""
    return "\0".join(filter(None, pieces))


def _is_comment_to_end_of_line(token: re.Match[str]) -> bool:
    return bool(_PLAIN_COMMENT.match(token[0]) and _END_OF_LINE.match(token.string, token.end()))


def _significant_space(before: str, space: str, after: str) -> str:
    """Return what remains of a space or a line break between two kinds of tokens."""
    kinds = {before, after}
    if before == "line_comment":
        return space
    if kinds <= {"string", "template"}:  # PostgreSQL joins two strings only across a line break
        return space
    if "separator" in kinds or kinds in ({"operator", "word"}, {"operator", "string"}):
        return ""
    return " "
