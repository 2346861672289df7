"""The YAML files of other tools as lists and dicts, whose scalars keep their text and their line."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import yaml

from agent.jobspec.errors import Code, Problem
from agent.jobspec.yaml_document import Node, Problems, Scalar, Sequence, compose, is_null


class Text(str):
    """A scalar as it was written. is_plain: it has no quotes, so a tool can take it for a number."""

    line = 1
    is_plain = False


class _Keys(dict[str, Any]):
    """A mapping that knows which of its keys had one of Compose's tags."""

    def __init__(self) -> None:
        self.replaced: list[str] = []


def read_yaml(text: str, *, is_compose: bool = False) -> tuple[Any, list[tuple[int, str]]]:
    """Return the value of a document, None if it cannot be read, and each error with its line.

    is_compose: it may have the tags `!override` and `!reset`. A key with the latter is left out.
    """
    problems = Problems()
    root = compose(text, "", problems)
    tags = _compose_tags(text) if is_compose and root is not None else {}
    errors = [(one.line, _without_value(one)) for one in problems.listed() if (one.line, one.column) not in tags]
    return None if root is None else _value(root, tags), errors


def _without_value(problem: Problem) -> str:
    """Return a problem's message, unless it could quote a password that YAML reads as an alias or a tag."""
    if problem.code is Code.TAG_OR_ALIAS:
        return "invalid alias or tag; put a value that begins with *, & or ! in quotes"
    return problem.message


def replaced_keys(value: object) -> list[str]:
    """Return the keys of a compose file's mapping for which the values of earlier files do not count."""
    return value.replaced if isinstance(value, _Keys) else []


def _compose_tags(text: str) -> dict[tuple[int, int], str]:
    """Return the tags of Compose in a valid document, by line and column."""
    tags = {}
    for event in yaml.parse(text, Loader=yaml.CSafeLoader):
        tag = getattr(event, "tag", "")
        if tag in ("!reset", "!override") and event.start_mark is not None:
            tags[event.start_mark.line + 1, event.start_mark.column + 1] = tag
    return tags


def _value(node: Node, tags: Mapping[tuple[int, int], str]) -> Any:
    if isinstance(node, Sequence):
        return [_value(item, tags) for item in node.items]
    if not isinstance(node, Scalar):
        keys = _Keys()
        for key, entry in node.entries.items():
            tag = tags.get((entry.value.position.line, entry.value.position.column))
            if tag is not None:
                keys.replaced.append(key)
            if tag != "!reset":
                keys[key] = _value(entry.value, tags)
        return keys
    text = Text(node.text)
    text.line = node.position.line
    text.is_plain = node.plain
    return None if is_null(node) else text


def typed(value: object) -> Any:
    """Return a value with the booleans and numbers of Go's YAML, which Compose and Astronomer use. `NO` is a text."""
    if isinstance(value, dict):
        return {key: typed(one) for key, one in value.items()}
    if isinstance(value, list):
        return list(map(typed, value))
    if not (isinstance(value, Text) and value.is_plain):
        return value
    if value in ("true", "True", "TRUE", "false", "False", "FALSE"):
        return value[0] in "tT"
    digits = value[0] + value[1:].replace("_", "")
    if found := re.fullmatch(r"[-+]?(?:(0[0-7]{0,21})|[1-9][0-9]{0,18}|0x[0-9a-fA-F]{1,16}|0o[0-7]{1,21})", digits):
        return int(digits, 8 if found[1] else 0)
    is_float = re.fullmatch(r"[-+]?(\.[0-9]+|[0-9]{1,99}(\.[0-9]*)?)([eE][-+]?[0-9]{1,2})?", digits)
    return float(digits) if is_float else value


def mapping(value: object) -> dict[str, Any]:
    """Return a value of a parsed file if it is a mapping, else an empty one."""
    return value if isinstance(value, dict) else {}


def sequence(value: object) -> list[Any]:
    """Return a value of a parsed file as a list."""
    return value if isinstance(value, list) else [value] if value else []
