"""The values of `task.for_each` in a text: a JSON list, or values with commas or line ends between them."""

from __future__ import annotations

import json
import re
from typing import Final

import msgspec

from agent.jobspec.files.json_values import literal_of, why_ambiguous
from agent.jobspec.task_outputs import TOO_DEEP, value_problem
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence, is_null, shorten

_SEPARATOR: Final = re.compile(r"[,\n]")
_MEANT_AS_JSON: Final = re.compile(r"""\[\s*["'{]|\[[^\]]*\Z|\{[^}]*\Z""")
"""A value of a text that is a broken list or a map. Names such as `[dbo].[orders]` do not match."""
_TYPED: Final = re.compile(r"true|false|0|-?[1-9][0-9]{0,14}|-?(0|[1-9][0-9]{0,9})\.[0-9]{0,3}[1-9]")
"""The booleans and numbers that a template prints as they are written, unlike `4.0`, `010` and `1e3`."""


def as_values(node: Node) -> Node:
    """Return `for_each.values` for the keyword `for_each`. Raises ValueError.

    A list with more than strings becomes a JSON text, unless it has a template, whose result could break that text.
    """
    if not isinstance(node, Sequence) or any(map(is_null, node.items)):
        return node
    values = [_typed(item, is_nested=False) for item in node.items]
    has_templates = any(isinstance(value, str) and "{{" in value for value in values)
    if has_templates or all(isinstance(value, str) for value in values):
        return node
    return Scalar(json.dumps(values), False, node.position)


def _typed(node: Node, *, is_nested: bool) -> object:
    """Return a node as a JSON value. is_nested: it is part of an item, where `False` must not become a true string."""
    if isinstance(node, MappingNode):
        return {key: _typed(entry.value, is_nested=True) for key, entry in node.entries.items()}
    if isinstance(node, Sequence):
        return [_typed(item, is_nested=True) for item in node.items]
    if is_nested and "{{" in node.text:
        raise ValueError(f"{shorten(node.text)} is inside an item, where it cannot be a template; move it to `env`")
    if is_nested and (ambiguity := why_ambiguous(node)):
        raise ValueError(ambiguity)
    if node.plain and (_TYPED.fullmatch(node.text) or (is_nested and literal_of(node.text) in ("true", "false"))):
        return json.loads(node.text.lower())
    return None if is_null(node) else node.text


def listed(text: str) -> list[object]:
    """Return the values in a text. Raises ValueError if it only looks like JSON, or has a null."""
    reason = "it is no list"
    if text.lstrip().startswith("["):
        try:
            decoded = msgspec.json.decode(text, type=list[object])
        except RecursionError:
            raise ValueError(f"the list {TOO_DEEP}") from None
        except msgspec.DecodeError as error:
            reason = str(error)
        else:
            if (problem := value_problem(decoded)) is not None:
                raise ValueError(f"the list {problem}")
            return without_null(decoded)
    values = [value for part in _SEPARATOR.split(text) if (value := part.strip())]
    if any(map(_MEANT_AS_JSON.match, values)):
        raise ValueError(
            f"{shorten(text.strip())} cannot be read as a JSON list ({reason}); "
            'write a list such as ["a", "b"], or only the values, such as a, b'
        )
    return list(values)


def without_null(values: list[object]) -> list[object]:
    """Return the values. Raises ValueError if one is null, because a task would get `<no value>` for it."""
    if None in values:
        raise ValueError(f"value {values.index(None) + 1} of {len(values)} is null; remove it from the list")
    return values
