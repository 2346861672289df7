"""The extra state rows of an attempt's job or namespace (docs/design/tasks.md)."""

from __future__ import annotations

from typing import Any, NamedTuple
from urllib.parse import urlencode

from ..reporting import Failure
from .runs import Runs


class Row(NamedTuple):
    """A row as it was read. A missing row has the value None and the version 0.

    at_ms: the time of the run table at which it was written.
    """

    name: str
    value: Any = None
    version: int = 0
    at_ms: int = 0


class Shelf:
    """The rows of the shelf `job`, `events` or `imports`. All methods raise Failure."""

    def __init__(self, runs: Runs, kind: str) -> None:
        self._runs = runs
        self._kind = kind

    def get(self, name: str) -> Row:
        """Return one row."""
        return next(iter(self._read(name=name)), Row(name))

    def all(self, prefix: str = "") -> list[Row]:
        """Return the rows whose names start with a prefix."""
        return self._read(prefix=prefix)

    def put(self, row: Row, value: object) -> Row:
        """Replace a row, unless it has changed since it was read. The value None deletes it."""
        body = {"shelf": self._kind, "name": row.name, "value": value, "version": row.version}
        stored = self._runs.request("state-rows", body, key="repeatable")
        return Row(row.name, stored["value"], stored["version"])

    def _read(self, **query: str) -> list[Row]:
        found = self._runs.request(f"state-rows?{urlencode({'shelf': self._kind, **query})}")["rows"]
        return [Row(name, row["value"], row["version"], row.get("at_ms", 0)) for name, row in sorted(found.items())]


def code_of(failure: Failure) -> str:
    """Return the API's error code for a failed request."""
    return getattr(failure.__cause__, "code", "")
