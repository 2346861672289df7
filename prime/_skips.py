"""Whether a function can raise `prime.Skip`, judged by the names in its code."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from types import CodeType, FunctionType, ModuleType

from prime._basics import Skip
from prime._calls import Calls, layers


def side_step_warnings(calls: Calls, is_own: Callable[[str], object]) -> Iterator[str]:
    """Yield a warning for each step that can skip the job's function, which does not use its result."""
    for name, function in calls.side_steps.items():
        if _can_skip(function, is_own):
            yield (
                f"if the step {name} raises prime.Skip, the job's function is skipped too, although it does not use "
                f"that step's result; make the step conditional with @prime.step(when=...), or if it should stop "
                f"the job, add @prime.step(after=[{name}]) to the function"
            )


def _can_skip(function: object, is_own: Callable[[str], object]) -> bool:
    """Return whether a function names `Skip`, or one of the project's functions that it names does.

    is_own: returns whether a file belongs to the project.
    """
    pending = list(layers(function))
    seen: set[FunctionType] = set()
    while pending:
        value = pending.pop()
        if type(value) is type and issubclass(value, Skip):
            return True
        if type(value) is not FunctionType or value in seen:
            continue
        seen.add(value)
        if is_own(value.__code__.co_filename):
            names = set(_names_in(value.__code__))
            if Skip.__name__ in names:
                return True
            pending += _values_of(names, value)
    return False


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the global names and the attributes that code uses, also in its inner functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


def _values_of(names: set[str], function: FunctionType) -> Iterator[object]:
    """Yield what some names mean to a function, as in `check()` or `helpers.check()`."""
    for name in names:
        value = function.__globals__.get(name)
        yield value
        if type(value) is ModuleType:
            yield from map(vars(value).get, names)
