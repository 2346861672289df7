"""What a template reads, found without parsing it: paths of fields, and other templates."""

from __future__ import annotations

import re

from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template.lexer import Kind, Lexer
from agent.jobspec.template.literals import unquote, well_formed

_STRINGS = frozenset({Kind.STRING, Kind.RAW_STRING})
_NAME = r"""\s*+("(?:[^"\\\n]|\\.)*+"|`[^`]*+`)"""
_CALL = re.compile(r"\{\{-?\s*+(?:template|block)" + _NAME)
_DEFINITION = re.compile(r"\{\{-?\s*+(?:define|block)" + _NAME)


def paths_read(source: str) -> frozenset[tuple[str, ...]]:
    """Return the paths that a template may read: `.a.b` and `$.a.b` are ("a", "b").

    A string in an action counts as a path of one name, because `index` takes names as strings. A text that cannot be
    parsed is read up to the error; it cannot be rendered either.
    """
    lexer = Lexer(well_formed(source))
    found: set[tuple[str, ...]] = set()
    path: tuple[str, ...] = ()
    while True:
        token = lexer.next()
        if token.kind is Kind.FIELD:
            path = (*path, token.text[1:])
            continue
        if path:
            found.add(path)
            path = ()
        if token.kind in _STRINGS:
            found.add((_value(token.text),))
        elif token.kind in (Kind.EOF, Kind.ERROR):
            return frozenset(found)


def fields_read(source: str) -> frozenset[tuple[str, ...]]:
    """Return only the paths that start at `.` or `$`, without strings and without the fields of other values.

    For `{{ .a.b | printf "c" }}{{ $x.d }}{{ (f).e }}`, that is ("a", "b").
    """
    lexer = Lexer(well_formed(source))
    found: set[tuple[str, ...]] = set()
    path: tuple[str, ...] = ()
    is_of_other_value = False
    while True:
        token = lexer.next()
        if token.kind is Kind.FIELD:
            path = (*path, token.text[1:])
            continue
        if path and not is_of_other_value:
            found.add(path)
        if token.kind in (Kind.EOF, Kind.ERROR):
            return frozenset(found)
        path = ()
        is_of_other_value = token.kind is Kind.RIGHT_PAREN or (token.kind is Kind.VARIABLE and token.text != "$")


def templates_called(source: str) -> frozenset[str]:
    """Return the names of the templates that a text may call. The text can have errors, or be of another language."""
    return frozenset(map(_value, set(_CALL.findall(source))))


def templates_defined(source: str) -> frozenset[str]:
    """Return the names of the templates that a text may define. The text can be any, as in `templates_called`."""
    return frozenset(map(_value, set(_DEFINITION.findall(source))))


def _value(quoted: str) -> str:
    try:
        return unquote(quoted)
    except ValueRefused:  # not a valid string in Go, so not a valid template either
        return quoted
