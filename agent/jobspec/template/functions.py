"""The functions of templates: Go's predefined ones, those of Optimus, `toJson`, `shellQuote` and `sqlQuote`.

Sources: https://pkg.go.dev/text/template (Functions); the template functions of Optimus (Date ... dateFromStr), whose
`trunc` ignores negative lengths and whose `list` accepts only strings. Here `join` also accepts a list of the context.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from itertools import pairwise

from agent.jobspec.template.budget import Spend
from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template.gofmt import TEXT_MAX, escape, sprint, sprintf, sprintln, too_long
from agent.jobspec.template.gotime import DATE_ONLY, RFC3339, ZERO, GoTime
from agent.jobspec.template.literals import INT_MAX, INT_MIN, Escapes, as_bytes, from_bytes, go_quote
from agent.jobspec.template.quoting import shell_quote, sql_quote, text_of, to_json
from agent.jobspec.template.timeparse import parse_duration, parse_time
from agent.jobspec.template.values import (
    Byte,
    Int64,
    Real,
    StringList,
    Value,
    Whole,
    from_context,
    item_at,
    items,
    length,
    truth,
    type_name,
)


class Type(StrEnum):
    """Types of parameters, with Go's names."""

    STRING = "string"
    INT = "int"
    STRINGS = "[]string"
    TIME = "time.Time"
    ANY = "interface {}"  # passed on unchanged
    REFLECT = "reflect.Value"  # also unchanged; the type in Go's own functions

    @property
    def nillable(self) -> bool:
        """Whether nil is a value of the type."""
        return self not in (Type.STRING, Type.INT, Type.TIME)


@dataclass(frozen=True, slots=True)
class Function:
    """A function and the types of its parameters.

    Attributes:
        rest: the type of any further arguments; None = there can be none.
        pays: the function gets the budget's `spend` as its first argument, because its work is not in proportion to its
            arguments and result.
    """

    call: Callable[..., Value]
    parameters: tuple[Type, ...] = ()
    rest: Type | None = None
    pays: bool = False


# Optimus' functions

_TIME_TEXT_MAX = 4096
_TIME_CHARACTERS_A_STEP = 4  # of a layout, time or duration that can be read in the time of a step


def pay_for_time(spend: Spend, *texts: str) -> None:
    """Spend steps for reading layouts, times and durations, and refuse long ones."""
    for text in texts:
        if len(text) > _TIME_TEXT_MAX:
            raise ValueRefused(f"layout, time or duration longer than {_TIME_TEXT_MAX} characters")
        spend(steps=len(text) // _TIME_CHARACTERS_A_STEP)


def _date_of(spend: Spend, text: str) -> str:
    pay_for_time(spend, text)
    return parse_time(RFC3339, text).format(DATE_ONLY)


def _replace(old: str, new: str, text: str) -> str:
    count = text.count(old) if old else len(text) + 1
    if len(text) + count * (len(new) - len(old)) > TEXT_MAX:
        raise too_long()
    return text.replace(old, new)


def _trunc(most: int, text: str) -> str:
    return from_bytes(as_bytes(text)[:most]) if most >= 0 else text


def _date(spend: Spend, layout: str, moment: Value) -> str:
    pay_for_time(spend, layout)
    if isinstance(moment, GoTime):
        return moment.utc().format(layout)
    if isinstance(moment, int | float) and type(moment) in (int, Int64, Whole, Real):
        if not INT_MIN <= moment <= INT_MAX:
            raise ValueRefused("the seconds since 1970 overflow int64")
        return GoTime(math.floor(moment)).format(layout)
    # Optimus would print the current time, so the same run would give another text each time.
    raise ValueRefused(f"a date needs a time (see toDate) or seconds since 1970; got {type_name(moment)}")


def _date_modify(spend: Spend, duration: str, moment: GoTime) -> GoTime:
    pay_for_time(spend, duration)
    try:
        return moment.add(parse_duration(duration))
    except ValueRefused:  # as in Optimus: an invalid duration changes nothing
        return moment


def _to_date(spend: Spend, layout: str, text: str) -> GoTime:
    pay_for_time(spend, layout, text)
    try:
        return parse_time(layout, text)
    except ValueRefused:  # as in Optimus: a text that does not fit the layout gives the year 1
        return ZERO


def _join(spend: Spend, separator: str, values: list[object] | tuple[object, ...]) -> str:
    if not isinstance(values, StringList):
        spend(steps=len(values))
        values = StringList(text_of(spend, value) for value in items(values))
    if sum(map(len, values)) + len(separator) * len(values) > TEXT_MAX:
        raise too_long()
    return separator.join(values)


def _with_prefix(spend: Spend, prefix: str, values: Value) -> dict[str, object]:
    """Return the entries of a map whose keys begin with a text. It reads no other value, which may be a secret."""
    if not isinstance(values, Mapping):
        raise ValueRefused("expected a map, such as .secret")
    spend(steps=len(values))
    return {key: values[key] for key in values if key.startswith(prefix)}


def _moved(change: str, value: int) -> int:
    """Return a changed day or month: `+2` and `-2` move it, `2` sets it, and "" does not change it."""
    if not change:
        return value
    digits = change[1:] if change[0] in "+-" else change
    if not re.fullmatch(r"[+-]?[0-9]+", digits):
        raise ValueRefused(f"strconv.Atoi: parsing {go_quote(digits)}: invalid syntax")
    number = int(digits) if len(digits) <= 20 else INT_MAX + 1
    if not INT_MIN <= number <= INT_MAX:
        raise ValueRefused(f"strconv.Atoi: parsing {go_quote(digits)}: value out of range")
    return {"+": value + number, "-": value - number}.get(change[0], number)


def _date_from(day: str, month: str, moment: GoTime) -> GoTime:
    now = moment.civil()
    moved_day = _moved(day, now.day)
    return moment.with_date(_moved(month, now.month), moved_day)


def _date_from_str(spend: Spend, day: str, month: str, text: str) -> str:
    pay_for_time(spend, text)
    return _date_from(day, month, parse_time(RFC3339, text)).format(DATE_ONLY)


# Go's functions


def _index_argument(index: Value, most: int) -> int:
    if index is None:
        raise ValueRefused("cannot index slice/array with nil")
    if not isinstance(index, int) or isinstance(index, bool):
        raise ValueRefused(f"cannot index slice/array with type {type_name(index)}")
    if not 0 <= index <= most:
        raise ValueRefused(f"index out of range: {int(index)}")
    return int(index)


def _index(item: Value, *indexes: Value) -> Value:
    if item is None:
        raise ValueRefused("index of untyped nil")
    for index in indexes:
        if item is None:
            raise ValueRefused("index of nil pointer")
        if isinstance(item, Mapping):
            if not isinstance(index, str):
                wrong = "is nil" if index is None else f"has type {type_name(index)}"
                raise ValueRefused(f"value {wrong}; should be {'of type ' if index is None else ''}string")
            item = from_context(item[index]) if index in item else None
            continue
        if isinstance(item, str):
            data = as_bytes(item)
            item = Byte(data[_index_argument(index, len(data) - 1)])
        elif isinstance(item, list | tuple):
            item = item_at(item, _index_argument(index, len(item) - 1))
        else:
            raise ValueRefused(f"can't index item of type {type_name(item)}")
    return item


def _slice(item: Value, *indexes: Value) -> Value:
    if item is None:
        raise ValueRefused("slice of untyped nil")
    if len(indexes) > 3:
        raise ValueRefused(f"too many slice indexes: {len(indexes)}")
    if not isinstance(item, str | list | tuple):
        raise ValueRefused(f"can't slice item of type {type_name(item)}")
    if isinstance(item, str) and len(indexes) == 3:
        raise ValueRefused("cannot 3-index slice a string")
    content = as_bytes(item) if isinstance(item, str) else item
    bounds = [_index_argument(index, len(content)) for index in indexes]
    ordered = [*bounds, *(0, len(content))[len(bounds) :]]
    for low, high in pairwise(ordered):
        if low > high:
            raise ValueRefused(f"invalid slice index: {low} > {high}")
    start, end = ordered[:2]
    if isinstance(item, StringList):
        return StringList(item[start:end])
    part = content[start:end]
    return from_bytes(part) if isinstance(part, bytes) else part


def _len(item: Value) -> int:
    size = length(item)
    if size is None:
        raise ValueRefused("len of nil pointer" if item is None else f"len of type {type_name(item)}")
    return size


def _call(function: Value, *_: Value) -> Value:
    # No value in a template is a function, so there is nothing to call.
    raise ValueRefused("call of nil" if function is None else f"non-function of type {type_name(function)}")


_INSTANT = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?(Z|[+-]\d\d:\d\d)", re.ASCII)
_INCOMPARABLE = "invalid type for comparison"


def _basic_kind(value: Value) -> str:
    """Return the kind of a value in Go's comparisons, or "" if its type is not basic."""
    if isinstance(value, Byte):
        return "uint"
    kinds = ((bool, "bool"), (int, "int"), (float, "float"), (str, "string"))
    return next((name for kind, name in kinds if isinstance(value, kind)), "")


def _alike(left: Value, right: Value) -> tuple[Value, Value]:
    """Return two values in the form in which they are compared.

    An integer and a float become two floats, if one of them is from the context. Two times with UTC offsets become
    their instants. Other values stay.
    """
    if isinstance(left, str) and isinstance(right, str) and _INSTANT.fullmatch(left) and _INSTANT.fullmatch(right):
        with suppress(ValueError):  # such as 30 February, which is only a text
            return datetime.fromisoformat(left).timestamp(), datetime.fromisoformat(right).timestamp()
    mixed = {_basic_kind(left), _basic_kind(right)} == {"int", "float"}
    if mixed and (isinstance(left, Whole | Real) or isinstance(right, Whole | Real)):
        return float(left), float(right)  # type: ignore[arg-type]  # both are numbers
    return left, right


def _eq(left: Value, *rights: Value) -> bool:
    if not rights:
        raise ValueRefused("missing argument for comparison")
    return any(_equal(left, right) for right in rights)


def _equal(left: Value, right: Value) -> bool:
    left, right = _alike(left, right)
    left_kind = _basic_kind(left)
    right_kind = _basic_kind(right)
    if left is None or right is None:
        return left is right
    if left_kind != right_kind and {left_kind, right_kind} != {"int", "uint"}:
        raise ValueRefused(f"incompatible types for comparison: {type_name(left)} and {type_name(right)}")
    if not left_kind and not (isinstance(left, GoTime) and isinstance(right, GoTime)):
        raise ValueRefused(f"non-comparable types {type_name(left)} and {type_name(right)}")
    return left == right


def _lt(left: Value, right: Value) -> bool:
    left, right = _alike(left, right)
    left_kind = _basic_kind(left)
    right_kind = _basic_kind(right)
    if not left_kind or not right_kind:
        raise ValueRefused(_INCOMPARABLE)
    if left_kind == right_kind == "bool":
        raise ValueRefused(_INCOMPARABLE)
    if left_kind != right_kind and {left_kind, right_kind} != {"int", "uint"}:
        raise ValueRefused(f"incompatible types for comparison: {type_name(left)} and {type_name(right)}")
    if isinstance(left, str) and isinstance(right, str):
        return as_bytes(left) < as_bytes(right)
    assert isinstance(left, int | float), "the other basic kinds are numbers"
    assert isinstance(right, int | float), "and both are of one kind"
    return left < right


def _le(left: Value, right: Value) -> bool:
    return _lt(left, right) or _equal(left, right)


_HTML = {"\0": "\ufffd", '"': "&#34;", "'": "&#39;", "&": "&amp;", "<": "&lt;", ">": "&gt;"}
_HTML_ESCAPES = Escapes(lambda char: _HTML.get(char, char))
_JS = {"\\": "\\\\", "'": "\\'", '"': '\\"', "<": "\\u003C", ">": "\\u003E", "&": "\\u0026", "=": "\\u003D"}


def _text_of(spend: Spend, values: Sequence[Value]) -> str:
    """Return the text that the escaping functions escape: the values as an action would print them."""
    return sprint(["<no value>" if value is None else value for value in values], spend)


def _html(spend: Spend, *values: Value) -> str:
    return escape(_text_of(spend, values), _HTML_ESCAPES, spend)


def _js_char(char: str) -> str:
    code = ord(char)
    if char in _JS:
        return _JS[char]
    if " " <= char < "\x80" or char.isprintable():
        return char
    return f"\\u{0xFFFD if 0xDC80 <= code <= 0xDCFF else code:04X}"


_JS_ESCAPES = Escapes(_js_char)


def _js(spend: Spend, *values: Value) -> str:
    return escape(_text_of(spend, values), _JS_ESCAPES, spend)


_URL_PLAIN = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.~-")
_URL_ESCAPES = Escapes(lambda byte: byte if byte in _URL_PLAIN else "+" if byte == " " else f"%{ord(byte):02X}")


def _url_query(spend: Spend, *values: Value) -> str:
    return escape(as_bytes(_text_of(spend, values)).decode("latin-1"), _URL_ESCAPES, spend)


def _printf(spend: Spend, layout: str, *values: Value) -> str:
    return sprintf(layout, values, spend)


AND = "and"
OR = "or"
"""The two functions that stop at the first argument that decides. They get the arguments up to that one."""


def _last(*values: Value) -> Value:
    return values[-1]


_TWO = (Type.REFLECT, Type.REFLECT)

FUNCTIONS: Mapping[str, Function] = {
    "Date": Function(_date_of, (Type.STRING,), pays=True),
    "replace": Function(_replace, (Type.STRING, Type.STRING, Type.STRING)),
    "trunc": Function(_trunc, (Type.INT, Type.STRING)),
    "date": Function(_date, (Type.STRING, Type.ANY), pays=True),
    "date_modify": Function(_date_modify, (Type.STRING, Type.TIME), pays=True),
    "toDate": Function(_to_date, (Type.STRING, Type.STRING), pays=True),
    "unixEpoch": Function(lambda moment: str(moment.seconds), (Type.TIME,)),
    "list": Function(lambda *texts: StringList(texts), (), Type.STRING),
    "join": Function(_join, (Type.STRING, Type.STRINGS), pays=True),
    "dateFrom": Function(_date_from, (Type.STRING, Type.STRING, Type.TIME)),
    "dateFromStr": Function(_date_from_str, (Type.STRING, Type.STRING, Type.STRING), pays=True),
    "toJson": Function(to_json, (Type.ANY,), pays=True),
    "shellQuote": Function(shell_quote, (Type.ANY,), pays=True),
    "sqlQuote": Function(sql_quote, (Type.ANY,), pays=True),
    "withPrefix": Function(_with_prefix, (Type.STRING, Type.ANY), pays=True),
    AND: Function(_last, (Type.REFLECT,), Type.REFLECT),
    OR: Function(_last, (Type.REFLECT,), Type.REFLECT),
    "not": Function(lambda value: not truth(value), (Type.REFLECT,)),
    "call": Function(_call, (Type.REFLECT,), Type.REFLECT),
    "html": Function(_html, (), Type.ANY, pays=True),
    "index": Function(_index, (Type.REFLECT,), Type.REFLECT),
    "js": Function(_js, (), Type.ANY, pays=True),
    "len": Function(_len, (Type.REFLECT,)),
    "print": Function(lambda spend, *values: sprint(values, spend), (), Type.ANY, pays=True),
    "printf": Function(_printf, (Type.STRING,), Type.ANY, pays=True),
    "println": Function(lambda spend, *values: sprintln(values, spend), (), Type.ANY, pays=True),
    "slice": Function(_slice, (Type.REFLECT,), Type.REFLECT),
    "urlquery": Function(_url_query, (), Type.ANY, pays=True),
    "eq": Function(_eq, (Type.REFLECT,), Type.REFLECT),
    "ne": Function(lambda left, right: not _equal(left, right), _TWO),
    "lt": Function(_lt, _TWO),
    "le": Function(_le, _TWO),
    "gt": Function(lambda left, right: not _le(left, right), _TWO),
    "ge": Function(lambda left, right: not _lt(left, right), _TWO),
}
