"""How lists show a job family once instead of once per key."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from agent.cli import api

KEYS_WIDTH: Final = 14  # characters; longer lists of keys are only counted


def label(member: str, keys: Sequence[str | None]) -> str:
    """Return the name of a row for the members with these keys, given the name of the first."""
    distinct = list(dict.fromkeys(filter(None, keys)))
    if len(distinct) <= 1:
        return member
    names = ", ".join(distinct)
    return f"{member.removesuffix(f'.{keys[0]}')} ({names if len(names) <= KEYS_WIDTH else f'{len(distinct)} keys'})"


def grouped[T](entries: Iterable[T], likeness: Callable[[T], Hashable]) -> list[list[T]]:
    """Group entries in the order of their first occurrence."""
    groups: dict[Hashable, list[T]] = {}
    for entry in entries:
        groups.setdefault(likeness(entry), []).append(entry)
    return list(groups.values())


def health(keys: api.KeyCounts) -> str:
    """Return how many keys need no attention, such as `498 of 500`."""
    return f"{keys['healthy']} of {keys['total']}" if keys["total"] else "no keys"


def attention(keys: api.KeyCounts) -> str:
    """Return the keys that need attention."""
    return _with_rest(keys["attention"], keys["total"] - keys["healthy"] - len(keys["attention"]))


def names_of(groups: Sequence[api.JobGroup], total: int, project: str) -> str:
    """Return the first of `total` jobs, such as `load (acme, globex), total`. The prefix of `project` is omitted."""
    names = [f"{one['project']}/{one['job']}" + (f" ({one['keys']})" if one["keys"] else "") for one in groups]
    return _with_rest([name.removeprefix(f"{project}/") for name in names], total - sum(one["count"] for one in groups))


def _with_rest(names: Sequence[str], rest: int) -> str:
    return ", ".join(names) + (f" and {rest} more" if rest > 0 else "")
