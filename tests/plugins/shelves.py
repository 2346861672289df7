"""A shelf of extra state rows in memory, for watch functions that run without an agent."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any


class Shelf:
    """The two routes of `state-rows`, `watch/run` and `watch/replaced`.

    Attributes:
        writes: how many requests have changed a row.
        run: the response to `watch/run`.
        replaced, is_pending: the requests to `watch/replaced`, and the response.
    """

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, Any]] = {}
        self.writes = 0
        self.run: dict[str, Any] = {"run": ""}
        self.replaced: list[dict[str, Any]] = []
        self.is_pending = False
        self.lines: list[str] = []
        self.log = self.lines.append

    def request(self, path: str, body: dict[str, Any] | None = None) -> Any:
        """See `Outside`."""
        if path == "watch/run":
            return self.run
        if path == "watch/replaced":
            self.replaced.append(body)
            return {"pending": self.is_pending}
        if body is None:
            return {"rows": {name: row for name, row in self.rows.items() if name.startswith(path.partition("=")[2])}}
        assert body["version"] == self.rows.pop(body["name"], {"version": 0})["version"]
        self.writes += 1
        if body["value"] is None:
            return {"value": None, "version": 0}
        return self.rows.setdefault(body["name"], {"value": body["value"], "version": self.writes})


def watcher_with(shelf: Shelf, epoch: str = "first") -> Any:
    """Return what a watch function needs of its `Watcher`."""
    return SimpleNamespace(outside=shelf, epoch=epoch, note="", warning="", is_preview=False)
