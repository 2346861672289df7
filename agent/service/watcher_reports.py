"""The latest report of each watcher. They are kept in memory, so that an idle watcher adds nothing to the Raft log."""

from __future__ import annotations

from collections.abc import Container
from typing import Annotated

import msgspec

from agent.util.ids import AttemptKey

_Text = Annotated[str, msgspec.Meta(max_length=1000)]
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class WatcherWarning(msgspec.Struct, frozen=True):
    """A sign that an event may be processed twice, in part or never. `path`: the file that it is about."""

    kind: _Text
    message: _Text
    path: _Text | None = None


class WatchReport(msgspec.Struct, frozen=True):
    """The status of a watcher. It has ages in place of times, because a container's clock may be wrong."""

    checked_s_ago: _Seconds | None = None
    blocked: _Text = ""
    blocked_s: _Seconds = 0.0
    note: _Text = ""
    waiting: Annotated[int, msgspec.Meta(ge=0, le=2**53)] | None = None
    warnings: Annotated[tuple[WatcherWarning, ...], msgspec.Meta(max_length=20)] = ()


class Reported(msgspec.Struct, frozen=True, array_like=True):
    """What an attempt of a watcher has last reported. Unless `has_checked`, `checked_ms` is from an earlier one."""

    run: str = ""
    attempt: int = 0
    has_checked: bool = False
    checked_ms: int | None = None
    blocked: str = ""
    blocked_since_ms: int | None = None
    note: str = ""
    waiting: int | None = None
    warnings: tuple[WatcherWarning, ...] = ()

    @classmethod
    def of(cls, key: AttemptKey, report: WatchReport, now_ms: int) -> Reported:
        """Return a report that has just arrived."""
        checked_ms = None if report.checked_s_ago is None else now_ms - round(1000 * report.checked_s_ago)
        since_ms = now_ms - round(1000 * report.blocked_s) if report.blocked else None
        run_id, _instance, number = key
        return cls(
            run=run_id,
            attempt=number,
            has_checked=checked_ms is not None,
            checked_ms=checked_ms,
            blocked=report.blocked,
            blocked_since_ms=since_ms,
            note=report.note,
            waiting=report.waiting,
            warnings=report.warnings,
        )


class Reports:
    """The reports that this agent has, by `project/job`. In a cluster, `api/watcher_reports.py` uses the leader's."""

    def __init__(self) -> None:
        self.own: dict[str, Reported] = {}

    def keep(self, path: str, new: Reported) -> None:
        """Store a report. Until a new attempt has checked its source, the time of the previous check stands."""
        old = self.own.get(path)
        if old is not None and new.checked_ms is None:
            new = msgspec.structs.replace(new, checked_ms=old.checked_ms)
        self.own[path] = new

    def keep_only(self, paths: Container[str]) -> None:
        """Forget the reports of all other watchers (P12)."""
        self.own = {path: report for path, report in self.own.items() if path in paths}

    async def put(self, path: str, report: Reported) -> None:
        """Store a report where `of_project` finds it."""
        self.keep(path, report)

    async def of_project(self, project: str) -> dict[str, Reported]:
        """Return the reports of a project's watchers."""
        return {path: report for path, report in self.own.items() if path.startswith(f"{project}/")}
