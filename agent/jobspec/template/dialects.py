"""The rules for truth values and comparisons: Go's, and the variants for `when` conditions and `env` values."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from agent.jobspec.template.errors import STRING_AS_TRUTH, ValueRefused
from agent.jobspec.template.functions import FUNCTIONS, Function
from agent.jobspec.template.values import Value, truth


@dataclass(frozen=True, slots=True)
class Dialect:
    """How a template tests a value in `if`, `with`, `and` and `or`, which functions it calls, and how it prints nil."""

    truth: Callable[[Value], bool]
    functions: Mapping[str, Function]
    nil_text: str = "<no value>"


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


GO: Final = Dialect(truth, FUNCTIONS)
ENVIRONMENT: Final = replace(GO, nil_text="")  # as GitHub Actions passes an omitted input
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
