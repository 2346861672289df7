"""A shelf of extra state rows in memory, for watch functions that run without an agent."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any


class Shelf:
    """The two routes of `state-rows`. writes: how many requests have changed a row."""

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, Any]] = {}
        self.writes = 0

    def request(self, _path: str, body: dict[str, Any] | None = None) -> Any:
        """See `Outside`."""
        if body is None:
            return {"rows": dict(self.rows)}
        assert body["version"] == self.rows.pop(body["name"], {"version": 0})["version"]
        self.writes += 1
        if body["value"] is None:
            return {"value": None, "version": 0}
        return self.rows.setdefault(body["name"], {"value": body["value"], "version": self.writes})


def watcher_with(shelf: Shelf, epoch: str = "first") -> Any:
    """Return what a watch function needs of its `Watcher`."""
    return SimpleNamespace(outside=shelf, epoch=epoch, note="", warning="")
