"""The rules for truth values, comparisons and printing: Go's, and prime's variants of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from agent.jobspec.template.errors import PRINTS_NIL, STRING_AS_TRUTH, ValueRefused
from agent.jobspec.template.functions import FUNCTIONS, Function
from agent.jobspec.template.values import Omitted, Value, is_nil, is_omitted, truth

_PRINTING: Final = ("print", "printf", "println", "html", "js", "urlquery")


@dataclass(frozen=True, slots=True, eq=False)
class Dialect:
    """The rules by which a template is executed.

    Attributes:
        truth: tests a value in `if`, `with`, `and` and `or`.
        printed: returns what an action prints for its value. Raises ValueRefused.
        reads_omitted: whether an optional param without a value is nil, instead of a missing key.
        trimmed: the characters that are removed around a text. By default, all whitespace is.
    """

    truth: Callable[[Value], bool]
    functions: Mapping[str, Function]
    printed: Callable[[Value], Value] = lambda value: "<no value>" if value is None else value
    reads_omitted: bool = False
    trimmed: str | None = None


class Absent(Mapping[str, object]):
    """A value that a skipped step would have produced. It is false, and so are all its fields."""

    def __getitem__(self, name: str) -> Absent:
        return self

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


def _strict_truth(value: Value) -> bool:
    """Return the truth of anything but a string, because Go treats "false" as true."""
    if isinstance(value, str):
        raise ValueRefused(STRING_AS_TRUTH)
    return truth(value)


def _equal(left: Value, right: Value) -> bool:
    if isinstance(left, Absent):
        return right is False or isinstance(right, Absent)
    if isinstance(right, Absent):
        return left is False
    return bool(FUNCTIONS["eq"].call(left, right))


def _equal_to_any(left: Value, *rights: Value) -> Value:
    if not rights:
        return FUNCTIONS["eq"].call(left)  # reports the missing argument
    return any(_equal(left, right) for right in rights)


def _ordering(function: Function) -> Function:
    """Return a comparison such as `gt` that is false for an absent value."""

    def compare(left: Value, right: Value) -> Value:
        if isinstance(left, Absent) or isinstance(right, Absent):
            return False
        return function.call(left, right)

    return replace(function, call=compare)


def _single(value: Value) -> Value:
    """Return a value that has one obvious text. Go would print the others as `<no value>`, `[eu us]` and `map[a:1]`."""
    if isinstance(value, Omitted):
        raise value.refusal()
    if value is None:
        raise ValueRefused(PRINTS_NIL)
    if isinstance(value, list | tuple):
        raise ValueRefused('cannot print a list; pass it to join ",", shellQuote, sqlQuote or toJson')
    if isinstance(value, Mapping):
        raise ValueRefused("cannot print a map; select one of its keys, or pass it to toJson")
    return value


def _given(value: Value) -> Value:
    if isinstance(value, Omitted):
        raise value.refusal()
    return value


def _omitted_as_nil(value: Value) -> Value:
    return None if isinstance(value, Omitted) else value


def _strict_function(name: str) -> Function:
    """Return a function that prints only single values, and that takes an omitted param only to test or encode it."""
    function = FUNCTIONS[name]
    if name in _PRINTING:
        return _converting(function, _single)
    return _converting(function, _omitted_as_nil if name in ("eq", "ne", "not", "toJson") else _given)


def _converting(function: Function, convert: Callable[[Value], Value]) -> Function:
    """Return a function that passes each of its arguments through `convert` first."""
    if function.pays:
        return replace(function, call=lambda spend, *values: function.call(spend, *map(convert, values)))
    return replace(function, call=lambda *values: function.call(*map(convert, values)))


def _strict_index(item: Value, *indexes: Value) -> Value:
    look_up = FUNCTIONS["index"].call
    for index in indexes:
        item = Omitted(str(index)) if is_omitted(item, index) else look_up(_given(item), _given(index))
    return item


GO: Final = Dialect(truth, FUNCTIONS)
RUN_NAME: Final = replace(GO, printed=lambda value: "" if value is None else value)
STRICT: Final = Dialect(
    truth,
    {**{name: _strict_function(name) for name in FUNCTIONS}, "index": replace(FUNCTIONS["index"], call=_strict_index)},
    printed=_single,
    reads_omitted=True,
)
ENVIRONMENT: Final = replace(
    STRICT,
    printed=lambda value: "" if is_nil(value) else _single(value),  # as GitHub Actions passes an omitted input
    trimmed="\r\n",  # YAML blocks and secrets from files end with a line break
)
TRIMMED_ENVIRONMENT: Final = replace(ENVIRONMENT, trimmed=None)
CONDITION: Final = Dialect(
    _strict_truth,
    {
        **FUNCTIONS,
        "not": replace(FUNCTIONS["not"], call=lambda value: not _strict_truth(value)),
        "eq": replace(FUNCTIONS["eq"], call=_equal_to_any),
        "ne": replace(FUNCTIONS["ne"], call=lambda left, right: not _equal(left, right)),
        **{name: _ordering(FUNCTIONS[name]) for name in ("lt", "le", "gt", "ge")},
    },
)
