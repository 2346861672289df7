"""The reader of JSON values that are written in YAML: a `json` param's default, `state` and a webhook's `body`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import Node, Scalar, Sequence, is_null

_BOOLEAN: Final = re.compile(r"true|True|TRUE|false|False|FALSE")
_NUMBER: Final = re.compile(
    r"(?P<sign>-?)(?=\.?[0-9])(?P<whole>0|[1-9][0-9]*)?(?P<fraction>\.[0-9]*)?(?P<exponent>[eE][+-]?[0-9]+)?"
)
"""JSON's numbers, and `.5` and `5.`. Others stay strings, because `007` and `+4915` would lose characters."""
_AMBIGUOUS: Final = {  # booleans in YAML 1.1, and strings in YAML 1.2
    **dict.fromkeys(("yes", "Yes", "YES", "on", "On", "ON"), "true"),
    **dict.fromkeys(("no", "No", "NO", "off", "Off", "OFF"), "false"),
}


def read_json(reader: Reader, key: str, node: Node) -> str:
    """Return a key's node as JSON text, and report the words in it that could be booleans or strings."""
    for path, scalar in _scalars(node, reader.path(key)):
        if message := why_ambiguous(scalar):
            reader.problem_at(scalar, path, message)
    return as_json(node)


def why_ambiguous(scalar: Scalar) -> str:
    """Return the error for a word that could be a boolean or a string, or ""."""
    if not (scalar.plain and (boolean := _AMBIGUOUS.get(scalar.text))):
        return ""
    cure = f'write {boolean} for the boolean, or "{scalar.text}" for the string'
    return f"{scalar.text} could be a boolean or a string here; {cure}"


def as_json(node: Node) -> str:
    """Return a YAML value as JSON text. Only an unquoted scalar can be a number, a boolean or null."""
    if isinstance(node, Scalar):
        typed = literal_of(node.text) if node.plain else None
        return typed or json.dumps(None if is_null(node) else node.text, ensure_ascii=False)
    if isinstance(node, Sequence):
        return f"[{', '.join(map(as_json, node.items))}]"
    pairs = (f"{json.dumps(key, ensure_ascii=False)}: {as_json(entry.value)}" for key, entry in node.entries.items())
    return f"{{{', '.join(pairs)}}}"


def literal_of(word: str) -> str | None:
    """Return an unquoted boolean or number as JSON spells it, or None for any other word."""
    if _BOOLEAN.fullmatch(word):
        return word.lower()
    if number := _NUMBER.fullmatch(word):
        sign, whole, fraction, exponent = number.groups(default="")
        return sign + (whole or "0") + (".0" if fraction == "." else fraction) + exponent
    return None


def _scalars(node: Node, path: str) -> Iterator[tuple[str, Scalar]]:
    """Yield the scalar values in a node at any depth, with their paths."""
    if isinstance(node, Scalar):
        yield path, node
    elif isinstance(node, Sequence):
        for index, item in enumerate(node.items):
            yield from _scalars(item, f"{path}[{index}]")
    else:
        for name, entry in node.entries.items():
            yield from _scalars(entry.value, f"{path}.{name}")
