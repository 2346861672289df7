"""The hash of the rows that the config COMPARE selects, for a job with `compare_data`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from hashlib import sha256
from ipaddress import IPv4Address, IPv6Address
from typing import Final
from uuid import UUID

from prime._data_report import ROWS, DataReport

from ..reporting import Failure
from .databases import Result

_SHOWN_IN_FULL: Final = frozenset(
    {type(None), bool, int, float, str, bytes, Decimal, UUID, date, timedelta, IPv4Address, IPv6Address}
)
"""The types whose `repr` has the type and the whole value, and is the same in every process."""


class _UnknownType(Exception):
    """A driver has returned an object whose text may hide a difference."""


def report_of(table: str, result: Result) -> DataReport:
    """Read all rows of a query, and return the report that they are the data of a table."""
    report = DataReport()
    rows = iter(result.rows)
    try:
        count, total = _sum_of_hashes(rows)
    except _UnknownType as error:
        report.give_up(f"COMPARE returns a {error}, which prime cannot compare; cast that column to text")
        for _row in rows:  # an unfinished query would hold up the commit
            pass
        return report
    report.add([table, result.columns(), count, hex(total)])
    report.add_table(table, ROWS)
    return report


def summary_of(result: Result, shown: int) -> tuple[int, str, list[str]]:
    """Return the number of a query's rows, their hash, and the first few in sorted order. Raises Failure."""
    rows = list(result.rows)
    try:
        count, total = _sum_of_hashes(rows)
    except _UnknownType as error:
        raise Failure(f"COMPARE returns a {error}, which prime cannot compare; cast that column to text") from None
    return count, hex(total), sorted(", ".join(map(str, row))[:200] for row in rows)[:shown]


def _sum_of_hashes(rows: Iterable[Sequence[object]]) -> tuple[int, int]:
    """Return the number of rows, and the sum of their hashes. A sum ignores the order, but counts duplicates."""
    count = 0
    total = 0
    for row in rows:
        text = repr([_plain(value) for value in row])
        total += int.from_bytes(sha256(text.encode()).digest(), "big")
        count += 1
    return count, total


def _plain(value: object) -> object:
    """Return an object whose `repr` stands for a value of a driver. Raises _UnknownType."""
    if type(value) in _SHOWN_IN_FULL:
        return value
    if isinstance(value, datetime | time):  # the `repr` of a time zone can have an address
        return "time", value.isoformat()
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    if isinstance(value, list | tuple):
        return [_plain(inner) for inner in value]
    if isinstance(value, dict):
        return "map", [(_plain(key), _plain(inner)) for key, inner in value.items()]
    raise _UnknownType(type(value).__name__)
