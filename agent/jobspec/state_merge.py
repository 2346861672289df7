"""How the changes of several steps become one state.

Each step has read the same loaded state. Say that it is `{"marks": {"a": 1, "b": 1}}`, and that one step moves `a` and
another `b`. Each returns the whole object `marks`, so only a comparison with the loaded one shows what it has changed.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.state import State

_ABSENT: Final = object()  # the value of an entry that an object lacks


class Merged(NamedTuple):
    """The changes of all steps. conflicts: keys such as `marks.a`, whose change a later step has replaced."""

    changes: State
    conflicts: list[str]


def merged(loaded: State, steps: Iterable[State]) -> Merged:
    """Return the changes of some steps as one. Where two of them disagree, the later one wins."""
    changes: State = {}
    conflicts: list[str] = []
    for step in steps:
        for key, value in step.items():
            if key in changes:
                value = _of_both(key, loaded.get(key), changes[key], value, conflicts)
            changes[key] = value
    return Merged(changes, list(dict.fromkeys(conflicts)))


def _of_both(path: str, loaded: object, earlier: object, later: object, conflicts: list[str]) -> object:
    """Return the value of a key that two steps have set. Adds its path to `conflicts` if the earlier change is lost."""
    if not (isinstance(earlier, dict) and isinstance(later, dict)):
        is_lost = _differs(earlier, loaded) and _differs(earlier, later)
        if is_lost:
            conflicts.append(path)
        return later
    base = loaded if isinstance(loaded, dict) else {}
    result = {}
    for key in earlier | later:
        original = base.get(key, _ABSENT)
        value = earlier.get(key, _ABSENT)
        later_value = later.get(key, _ABSENT)
        if _differs(later_value, original):
            value = _of_both(f"{path}.{key}", original, value, later_value, conflicts)
        if value is not _ABSENT:
            result[key] = value
    return result


def _differs(one: object, other: object) -> bool:
    """Return whether two values differ as JSON, where `1` is not `true`."""
    if one is _ABSENT or other is _ABSENT:
        return one is not other
    return msgspec.json.encode(one, order="sorted") != msgspec.json.encode(other, order="sorted")
