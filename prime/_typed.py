"""The annotations of functions: the params that they declare, and the values that arrive."""

from __future__ import annotations

import builtins
import inspect
import re
import sys
import types
import typing
from collections.abc import Callable, Mapping
from datetime import date, datetime
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any, Final
from uuid import UUID

import prime

_SCALARS: Final = {
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    date: "date",
    datetime: "datetime",
}
_CHOICE_TYPES: Final = (str, int, float, bool, date)
_FROM_TEXT: Final = (UUID, Path)  # no param has these types


def unwrapped(hint: Any) -> tuple[Any, bool]:
    """Return an annotation without `Annotated`, aliases and `| None`, and whether it allows None."""
    origin = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin is typing.Annotated:
        return unwrapped(arguments[0])
    if origin in (typing.Union, types.UnionType) and len(arguments) == 2 and type(None) in arguments:
        return unwrapped(next(one for one in arguments if one is not type(None)))[0], True
    if meant := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):  # NewType, or `type X = ...`
        return unwrapped(meant)
    return hint, False


def _is_enum(hint: Any) -> bool:
    return isinstance(hint, type) and typing.get_origin(hint) is None and issubclass(hint, Enum)


def _element(hint: Any) -> Any:
    """Return the annotation of a list's elements, or None if it is no list or they may be None."""
    if typing.get_origin(hint) is not list or len(typing.get_args(hint)) != 1:
        return None
    element, is_optional = unwrapped(typing.get_args(hint)[0])
    return None if is_optional else element


def _scalar(hint: Any) -> dict[str, Any]:
    """Return the type and the choices of a scalar annotation, or {} for any other."""
    if _is_enum(hint) or typing.get_origin(hint) is typing.Literal:
        choices = [member.value for member in hint] if _is_enum(hint) else [*typing.get_args(hint)]
        kinds = {type(choice) for choice in choices}
        kind = kinds.pop() if len(kinds) == 1 else None
        return {"type": _SCALARS[kind], "choices": choices} if kind in _CHOICE_TYPES else {}
    return next(({"type": name} for known, name in _SCALARS.items() if hint is known), {})


def declaration(annotation: Any, *, has_default: bool) -> dict[str, Any]:
    """Return the keys of the param that an annotation declares, or {} if it declares none."""
    hint, is_optional = unwrapped(annotation)
    if hint is prime.File:
        return {"type": "file"}
    if _element(hint) is prime.File:
        raise ValueError("a param cannot be a list of files; use one argument per file, or upload an archive")
    if of_elements := _scalar(_element(hint)):
        return {**of_elements, "multiple": True}
    if (typing.get_origin(hint) or hint) in (dict, list):
        return {"type": "json"} if is_optional or not has_default else {}
    return _scalar(hint)


def needs_conversion(annotation: Any, *, has_default: bool) -> bool:
    """Return whether a task must read the annotation, because the param's type does not determine the argument."""
    hint, is_optional = unwrapped(annotation)
    return (
        _is_enum(_element(hint) or hint) or (_element(hint) or hint) in _FROM_TEXT or (is_optional and not has_default)
    )


def plain(value: object) -> object:
    """Return a default or a request's value with enum members replaced by their values."""
    if isinstance(value, list | tuple):
        return [plain(one) for one in value]
    return value.value if isinstance(value, Enum) else value


def from_json(kind: str, value: Any, job_dir: Path) -> Any:
    """Return a param's value as its Python type. That of a file is its path in `in/`."""
    if kind == "json" or value is None:
        return value
    if isinstance(value, list):
        return [from_json(kind, one, job_dir) for one in value]
    readers: dict[str, Callable[[Any], object]] = {
        "date": date.fromisoformat,
        "datetime": lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),  # 3.10 has no Z
        "number": float,
        "file": lambda path: prime.File(job_dir / "in" / path),
    }
    return readers[kind](value) if kind in readers else value


def _as_annotated(annotation: Any, value: Any) -> Any:
    """Return a param's value as the enum, UUID or path that its annotation names. Raises ValueError."""
    hint, _is_optional = unwrapped(annotation)
    if isinstance(value, list) and (element := _element(hint)):
        return [_as_annotated(element, one) for one in value]
    return hint(value) if value is not None and (_is_enum(hint) or hint in _FROM_TEXT) else value


def item_type(annotation: Any) -> Any:
    """Return the type to which an item with this annotation is converted, or None."""
    hint, _is_optional = unwrapped(annotation)
    return hint if _is_enum(hint) or hint in (int, float, date, datetime, *_FROM_TEXT) else None


def item_as(annotation: Any, item: Any) -> Any:
    """Return an item as its annotated type. Only a string or a number is converted. Raises ValueError."""
    kind = item_type(annotation)
    if kind is None or type(item) not in (str, int, float) or type(item) is kind or (kind, type(item)) == (float, int):
        return item
    try:
        if _is_enum(kind):
            return next(member for member in kind if str(member.value) == str(item))
        return from_json(_SCALARS[kind], str(item), Path()) if kind in (date, datetime) else kind(str(item))
    except (ValueError, StopIteration):
        raise ValueError(f"the item {item!r} is not a valid {kind.__name__}; fix the item or the annotation") from None


def converts_key(annotation: Any) -> bool:
    """Return whether a partition key is converted to the type of an annotation."""
    hint, _is_optional = unwrapped(annotation)
    return hint in (int, date, UUID) or _is_enum(hint)


def key_as(annotation: Any, key: str) -> Any:
    """Return a partition key as its annotated type. Raises ValueError."""
    hint, _is_optional = unwrapped(annotation)
    if _is_enum(hint):
        found = next((member for member in hint if str(member.value) == key), None)
    elif hint is int:
        found = int(key) if key.isdecimal() else None  # int() would read 1_2 as 12
    else:
        try:
            found = date.fromisoformat(key) if hint is date else UUID(key)
        except ValueError:
            found = None
    if found is None:
        raise ValueError(f"the partition key {key!r} is not a valid {hint.__name__}; fix the key or the annotation")
    return found


def argument(function: Callable[..., Any], name: str, value: Any, *, is_key: bool) -> dict[str, Any]:
    """Return a param or a partition key as its argument. An omitted param keeps its default. Raises ValueError."""
    parameter, hint = arguments_of(function)[name]
    if value is None and parameter.default is not parameter.empty:
        return {}
    return {name: key_as(hint, value) if is_key else _as_annotated(hint, value)}


# -- signatures --------------------------------------------------------------------------------------------------------


@cache
def arguments_of(function: Callable[..., Any]) -> dict[str, tuple[inspect.Parameter, Any]]:
    """Return the arguments of a function by name, each with its annotation."""
    names = _Names({**vars(builtins), **getattr(inspect.unwrap(function), "__globals__", {})})
    return {
        name: (argument, _evaluated(argument.annotation, names)) for name, argument in _parameters(function).items()
    }


def _parameters(function: Callable[..., Any]) -> Mapping[str, inspect.Parameter]:
    """Return a function's arguments. An annotation with a name that exists only for type checkers is a string."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        evaluated = inspect.signature(function, annotation_format=Format.FORWARDREF).parameters
        as_strings = inspect.signature(function, annotation_format=Format.STRING).parameters
        return {
            name: as_strings[name] if "ForwardRef(" in repr(parameter.annotation) else parameter
            for name, parameter in evaluated.items()
        }
    else:
        return inspect.signature(function).parameters


class _Names(dict[str, Any]):
    """The global names of a module. A missing name, such as an import for type checkers, gives `object`."""

    def __missing__(self, _name: str) -> object:
        return object


def _evaluated(annotation: object, names: _Names) -> object:
    if not isinstance(annotation, str):
        return annotation
    try:
        return eval(annotation, {}, names)  # noqa: S307  as `typing.get_type_hints`, which gives up at one unknown name
    except (AttributeError, SyntaxError, TypeError):
        return prime.Ticks if re.match(r"(prime\.)?Ticks\b", annotation) else None
