"""Filters that select runs by the values of their params, as in `customer=acme`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from agent.jobspec.files import params
from agent.jobspec.files.params import Value
from agent.jobspec.jobspec import ParamType
from agent.jobspec.yaml_document import shorten


class ParamFilter(NamedTuple):
    """A param's name, and the wanted value as the user typed it."""

    name: str
    text: str

    @classmethod
    def parse(cls, written: str) -> ParamFilter:
        """Read `NAME=VALUE`. Raises ValueError."""
        name, separator, text = written.partition("=")
        if not (name and separator):
            raise ValueError(f"expected NAME=VALUE, got {shorten(written)}")
        return cls(name, text)


def matches(filters: Iterable[ParamFilter], types: Mapping[str, ParamType], values: Mapping[str, Value]) -> bool:
    """Return whether a run satisfies all filters. types: as its own version of the job declared them."""
    return all(name in values and _matches(types.get(name), values[name], text) for name, text in filters)


def _matches(kind: ParamType | None, value: Value, text: str) -> bool:
    """Return whether a text stands for a value, or for one of its elements."""
    candidates = [value, *value] if isinstance(value, list) else [value]
    if text in candidates:
        return True
    try:
        wanted = params.read(kind or ParamType.STRING, text)
    except ValueError:
        return False
    return any(one == wanted and isinstance(one, bool) == isinstance(wanted, bool) for one in candidates)
