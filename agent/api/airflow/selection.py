"""The filters, the order and the pages of lists. They work on objects with Airflow's keys."""

from __future__ import annotations

import operator
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from agent.api.airflow.inputs import ListQuery, PeriodQuery
from agent.errors import Refusal
from agent.util.pacing import in_slices

Item = dict[str, Any]
Test = Callable[[Item], bool]
LIMITS: Final = {1: 100, 2: 50}  # the default of each version
LIMIT_MAX: Final = 1000
_COMPARISONS: Final = {"gte": operator.ge, "gt": operator.gt, "lte": operator.le, "lt": operator.lt}


def in_utc(at: datetime) -> datetime:
    """Return a time in UTC, which is also the zone of a time without one. Raises Refusal("invalid")."""
    try:
        return at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)
    except OverflowError as error:
        raise Refusal("invalid", f"expected a time in the years 1 to 9999, got {at.isoformat()}", 400) from error


def bounds(asked: PeriodQuery) -> Iterator[tuple[str, str, datetime]]:
    """Yield the key, the comparison and the time of each limit, such as `start_date_gte`."""
    for name, at in msgspec.structs.asdict(asked).items():
        if isinstance(at, datetime):
            key, _, comparison = name.rpartition("_")
            yield key.replace("execution_date", "logical_date"), comparison, in_utc(at)


def in_period(asked: PeriodQuery, version: int, now: datetime) -> Test:
    """Return the test for the limits of a query. An object that lacks a time is outside its limits.

    In version 2, a missing start or end is still to come: it passes each lower limit, and an upper one after now.
    """

    def passes(item: Item, key: str, how: str, at: datetime) -> bool:
        if item[key] is None and version == 2 and key in ("start_date", "end_date"):
            return how.startswith("g") or bool(_COMPARISONS[how](now, at))
        return item[key] is not None and bool(_COMPARISONS[how](item[key], at))

    limits = list(bounds(asked))
    return lambda item: all(passes(item, *limit) for limit in limits)


def among(key: str, values: Collection[object]) -> Test:
    """Return the test whether a key has one of some values. Without values, every object passes."""
    return lambda item: not values or item[key] in values


def like(key: str, pattern: str) -> Test:
    """Return the test whether a key contains a pattern in any case: `%` is any text, `_` any character, `|` or."""
    choices = [choice.strip().lower().split("%") for choice in pattern.split("|")]
    return lambda item: pattern in {"", "~"} or any(_has_in_order(item[key].lower(), parts) for parts in choices)


def starts_with(key: str, pattern: str) -> Test:
    """Return the test whether a key begins with one of the texts that `|` separates."""
    prefixes = tuple(choice.strip() for choice in pattern.split("|"))
    return lambda item: pattern == "~" or item[key].startswith(prefixes)


async def passing(items: Iterable[Item], *tests: Test) -> list[Item]:
    """Return the objects that pass all tests."""
    return [item async for item in in_slices(items) if all(test(item) for test in tests)]


def _has_in_order(text: str, parts: Sequence[str]) -> bool:
    """Return whether a text has some parts one after another. A regular expression could take very long (P12)."""
    at = 0
    for part in filter(None, parts):
        places = range(at, len(text) - len(part) + 1)
        found = next((one for one in places if all(c in ("_", text[one + n]) for n, c in enumerate(part))), None)
        if found is None:
            return False
        at = found + len(part)
    return True


def page(items: list[Item], asked: ListQuery, version: int, orders: Collection[str]) -> list[Item]:
    """Sort objects, and return the page that a query asks for. As in PostgreSQL, null is the largest value.

    items: in the order of `id`. orders: the other keys by which they can be sorted.
    """
    order = list(dict.fromkeys(key for text in asked.order_by for key in text.split(",")))
    if unknown := [key for key in order if key.removeprefix("-") not in {"id", *orders}]:
        raise Refusal("invalid", f"order_by: expected one of id, {', '.join(orders)}, got {unknown[0]!r}", 400)
    rows = [{**item, "id": number, "item": item} for number, item in enumerate(items)]
    if order and order[0].startswith("-"):
        rows.reverse()  # the newest of equal ones comes first
    for key in reversed(order):
        rows.sort(key=_by(key.removeprefix("-")), reverse=key.startswith("-"))
    limit = min(asked.limit or LIMITS[version], LIMIT_MAX)
    return [row["item"] for row in rows[asked.offset : asked.offset + limit]]


def _by(key: str) -> Callable[[Item], tuple[bool, Any]]:
    key = {"run_id": "dag_run_id", "execution_date": "logical_date"}.get(key, key)
    return lambda row: (row[key] is None, row[key])
