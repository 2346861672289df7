"""The values in templates, and their types in Go.

nil is None, bool and string are bool and str, float64 is float, int is int, uint8 (a byte of a string) is Byte,
[]string is StringList, time.Time is GoTime.

A context comes from JSON or YAML. Its mappings are map[string]interface {}, and its lists []interface {}. Items are
read in place and only when the template needs them, so a caller's own Mapping sees every access.

The numbers of a context are Whole and Real. Go has no such types: JSON has only one kind of number, so both compare
with integers and floats, and both print as JSON writes them. Literals keep Go's types and rules.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime

from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template.gotime import MONTHS, WEEKDAYS, GoTime, from_datetime
from agent.jobspec.template.literals import as_bytes, well_formed


class Byte(int):
    """Go's uint8."""


class Int64(int):
    """Go's int64."""


class Whole(int):
    """An integer of a context. It keeps all digits, and the verbs of floats format it too."""


class Real(float):
    """A float of a context. It prints without an exponent, unless it is very large or very small."""


class Month(int):
    """Go's time.Month, an integer that prints as its name."""

    def __str__(self) -> str:
        return MONTHS[self - 1]


class Weekday(int):
    """Go's time.Weekday, which also prints as its name."""

    def __str__(self) -> str:
        return WEEKDAYS[self]


class StringList(tuple[str, ...]):
    """Go's []string."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Omitted:
    """The nil of an optional param that has no value. Unlike a null in JSON, it is never a value of SQL."""

    name: str

    def __bool__(self) -> bool:
        return False

    def refusal(self) -> ValueRefused:
        """Return the error for a template that needs the param's value."""
        read = f".params.{self.name}" if self.name.isidentifier() else f'index .params "{self.name}"'
        cure = f"give it a default, or use it inside {{{{ if {read} }}}} ... {{{{ end }}}}"
        return ValueRefused(f"the optional param {self.name} has no value; {cure}", self.name)


class Params(dict[str, object]):
    """`.params`. omitted: the optional params without a value, which are not among its keys."""

    def __init__(self, values: Mapping[str, object], optional: Iterable[str]) -> None:
        super().__init__(values)
        self.omitted = frozenset(optional).difference(values)


Value = bool | int | float | str | GoTime | list[object] | tuple[object, ...] | Mapping[str, object] | Omitted | None


def is_nil(value: Value) -> bool:
    """Return whether a value is nil, for whichever reason."""
    return value is None or isinstance(value, Omitted)


def is_omitted(holder: Value, key: Value) -> bool:
    """Return whether a key of a map is an optional param without a value."""
    return isinstance(holder, Params) and isinstance(key, str) and key in holder.omitted


def from_context(raw: object) -> Value:
    """Return a value of the context as Go's value. Raises ValueRefused if Go has no such value."""
    if raw is None or isinstance(raw, bool | GoTime | StringList | list | tuple | Mapping):
        return raw
    if isinstance(raw, str):
        return well_formed(str(raw))
    if isinstance(raw, float):
        return Real(raw)
    if isinstance(raw, int):
        if abs(raw) > sys.float_info.max:
            raise ValueRefused("number of the context is too large for float64")
        return Whole(raw)
    if isinstance(raw, datetime):
        return from_datetime(raw)
    raise ValueRefused(f"a value of type {type(raw).__name__} cannot be used in a template")


# Subclasses of int come before int.
_TYPE_NAMES: tuple[tuple[type, str], ...] = (
    (type(None), "<nil>"),
    (Omitted, "<nil>"),
    (bool, "bool"),
    (Byte, "uint8"),
    (Int64, "int64"),
    (Month, "time.Month"),
    (Weekday, "time.Weekday"),
    (int, "int"),
    (float, "float64"),
    (str, "string"),
    (GoTime, "time.Time"),
    (StringList, "[]string"),
    (Mapping, "map[string]interface {}"),
)


def type_name(value: Value) -> str:
    """Return the type's name in Go."""
    return next((name for kind, name in _TYPE_NAMES if isinstance(value, kind)), "[]interface {}")


def items(value: list[object] | tuple[object, ...]) -> Iterator[Value]:
    """Return the elements of a slice."""
    return iter(value) if isinstance(value, StringList) else map(from_context, value)


def item_at(value: list[object] | tuple[object, ...], index: int) -> Value:
    """Return one element of a slice. `index` must be in range."""
    return value[index] if isinstance(value, StringList) else from_context(value[index])


def sorted_keys(value: Mapping[str, object]) -> list[str]:
    """Return the keys of a map in Go's order. Raises ValueRefused if a key is not a string."""
    keys = list(value)
    for key in keys:
        if not isinstance(key, str):
            raise ValueRefused(f"a map key of type {type(key).__name__} cannot be used in a template")
    return sorted(keys)


def length(value: Value) -> int | None:
    """Return the result of Go's len, which counts strings in bytes; None = the type has no length."""
    if isinstance(value, str):
        return len(value) if value.isascii() else len(as_bytes(value))
    return len(value) if isinstance(value, Mapping | list | tuple) else None


def truth(value: Value) -> bool:
    """Return whether a value is true in Go: not the zero value of its type, and not empty. A time is always true."""
    return True if isinstance(value, GoTime) else bool(value)
