"""The part of JSON Schema with which an agent checks the values of a form.

A task writes the schema, so a check must take linear time. A complete validator would follow references and run
patterns that backtrack. Airflow checks the whole schema when the task resumes, so no check here is stricter than that.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time
from functools import cached_property
from typing import Any, Final, NoReturn

import msgspec
from msgspec import UNSET

from agent.jobspec.files import param_pattern, params
from agent.jobspec.jobspec import ParamType
from agent.util.text import listed

SHOWN: Final = 80  # characters of a value in a message
_TYPES: Final[dict[type, str]] = {
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
    list: "array",
    dict: "object",
    type(None): "null",
}
_FORMATS: Final[dict[str, tuple[Callable[[str], object], str]]] = {
    "date": (lambda text: msgspec.convert(text, date), "a date as YYYY-MM-DD"),
    "date-time": (lambda text: datetime.fromisoformat(text.upper()), "a time such as 2026-03-01T06:00:00Z"),
    "time": (lambda text: time.fromisoformat(text.upper()), "a time of day such as 06:00:00"),
    **dict.fromkeys(("email", "idn-email"), (lambda text: text.index("@"), "an email address")),
}
_LIMITS: Final = (  # the field, the type that it limits, the comparison, and its words
    ("minimum", "number", operator.ge, "at least {}"),
    ("maximum", "number", operator.le, "at most {}"),
    ("exclusive_minimum", "number", operator.gt, "more than {}"),
    ("exclusive_maximum", "number", operator.lt, "less than {}"),
    ("min_length", "string", operator.ge, "a length of at least {}"),
    ("max_length", "string", operator.le, "a length of at most {}"),
    ("min_items", "array", operator.ge, "a length of at least {}"),
    ("max_items", "array", operator.le, "a length of at most {}"),
)


class Schema(msgspec.Struct, rename="camel", dict=True):
    """The keywords that an agent knows."""

    type: str | frozenset[str] = frozenset()
    enum: list[Any] | None = None
    const: Any = UNSET
    minimum: int | float | None = None
    maximum: int | float | None = None
    exclusive_minimum: int | float | None = None
    exclusive_maximum: int | float | None = None
    min_length: int | None = None
    max_length: int | None = None
    format: str = ""
    pattern: str = ""
    min_items: int | None = None
    max_items: int | None = None
    unique_items: bool = False
    prefix_items: tuple[Any, ...] = ()
    items: Schema | bool = True
    required: frozenset[str] = frozenset()
    properties: dict[str, Schema | bool] = msgspec.field(default_factory=dict)

    @cached_property
    def types(self) -> frozenset[str]:
        """The allowed types; empty = all."""
        return frozenset([self.type]) if isinstance(self.type, str) else self.type

    @cached_property
    def choices(self) -> dict[object, Any] | None:
        """The allowed values by their `_key`; None = all."""
        allowed = self.enum if self.const is UNSET else [self.const]
        return None if allowed is None else {_key(one): one for one in allowed}


def schema_of(written: object) -> Schema:
    """Return a schema. If it is invalid or uses an older draft, only Airflow checks it."""
    try:
        return msgspec.convert(written, Schema)
    except msgspec.ValidationError:
        return Schema()


def typed(given: object, schema: Schema, default: object) -> object:
    """Return a value, with a text read as JSON if its param has another type. Without a type, the default shows it."""
    examples = [default] if schema.choices is None else [*schema.choices.values()]
    if not isinstance(given, str) or "string" in schema.types or given in examples:
        return given
    with suppress(ValueError):  # `check` names what is expected
        value = params.read(ParamType.JSON, given)
        if schema.types or _TYPES[type(value)] in {_TYPES[type(one)] for one in examples} - {"string"}:
            return value
    return given


def check(value: Any, schema: Schema, path: str) -> None:
    """Raise ValueError if the value of a param does not fit its schema. path: its name in the message."""
    _check_part(value, schema, path)
    if isinstance(value, str) and _misses(schema.pattern, value):
        _refuse(path, f"a string that matches {schema.pattern}", value)


def _check_part(value: Any, schema: object, path: str) -> None:
    if not isinstance(schema, Schema):
        return
    kind = _TYPES[type(value)]
    kinds = {kind, "integer"} if kind == "number" and value % 1 == 0 else {kind}
    if schema.types and schema.types.isdisjoint(kinds):
        _refuse(path, f"the JSON type {' or '.join(sorted(schema.types))}", value)
    if schema.choices is not None and _key(value) not in schema.choices:
        _refuse(path, f"one of {listed([*map(_shown, schema.choices.values())])}", value)
    for field, limited, holds, words in _LIMITS:
        limit = getattr(schema, field) if limited == kind else None
        if limit is not None and not holds(value if kind == "number" else len(value), limit):
            _refuse(path, words.format(limit), value)
    if kind in _CHECKS:
        _CHECKS[kind](value, schema, path)


def _check_text(text: str, schema: Schema, path: str) -> None:
    parse, expected = _FORMATS.get(schema.format, (str, ""))
    try:
        parse(text)
    except ValueError:
        _refuse(path, expected, text)


def _check_list(items: list[Any], schema: Schema, path: str) -> None:
    if schema.unique_items and len({*map(_key, items)}) < len(items):
        _refuse(path, "unique items", items)
    for at in range(len(schema.prefix_items), len(items)):
        _check_part(items[at], schema.items, f"{path}[{at}]")


def _check_object(value: dict[str, Any], schema: Schema, path: str) -> None:
    if missing := schema.required - value.keys():
        _refuse(path, f"the key {_shown(min(missing))}", value)
    for key, part in value.items():
        _check_part(part, schema.properties.get(key), f"{path}.{key[:SHOWN]}")


_CHECKS: Final[dict[str, Callable[[Any, Schema, str], None]]] = {
    "string": _check_text,
    "array": _check_list,
    "object": _check_object,
}


def _misses(pattern: str, text: str) -> bool:
    """Return whether a text surely lacks a pattern. `param_pattern` knows only simple ones, and short ASCII texts."""
    is_plain = text.isascii() and text.isprintable() and len(text) <= param_pattern.VALUE_MAX
    if not pattern or "|" in pattern or not is_plain:
        return False
    whole = pattern[1:] if pattern.startswith("^") else f".*{pattern}"
    try:
        return not param_pattern.matches(whole[:-1] if whole.endswith("$") else f"{whole}.*", text)
    except ValueError:
        return False


def _key(value: object) -> object:
    """Return a hashable form that is equal for equal JSON: 1 is 1.0, but not true."""
    if isinstance(value, dict):
        return frozenset((key, _key(part)) for key, part in value.items())
    return tuple(map(_key, value)) if isinstance(value, list) else (_TYPES[type(value)], value)


def _shown(value: object) -> str:
    text = msgspec.json.encode(value).decode()
    return text if len(text) <= SHOWN else f"{text[:SHOWN]}..."


def _refuse(path: str, expected: str, value: object) -> NoReturn:
    raise ValueError(f"{path}: expected {expected}, got {_shown(value)}")
