"""The reports of watchers in a cluster: the leader holds them, so that every agent can show them (P6)."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.service.watcher_reports import Reported, Reports
from transport.frames import Lane

ASK_S: Final = 2.0


class PutWatcherReport(Request, frozen=True):
    """Gives the leader the report of the watcher `project/job`."""

    path: str
    report: Reported


class AskWatcherReports(Request, frozen=True):
    """Asks the leader for the reports of a project's watchers."""

    project: str


class WatcherReports(Response, frozen=True):
    """Reports by `project/job`."""

    reports: dict[str, Reported]


class LeaderReports(Reports):
    """Sends reports to the leader, and reads them there. A lost report is replaced by the next one."""

    def __init__(self, calls: Calls, replica: Replica) -> None:
        super().__init__()
        self._calls = calls
        self._replica = replica
        calls.serve(PutWatcherReport, self._serve_put)
        calls.serve(AskWatcherReports, self._serve_ask)

    async def put(self, path: str, report: Reported) -> None:
        """Store a report here and on the leader."""
        self._store(path, report)
        if not self._replica.leads:
            with suppress(Refusal):
                await self._ask_leader(PutWatcherReport(path, report), Lane.CONTROL)

    async def of_project(self, project: str) -> dict[str, Reported]:
        """Return the leader's reports, or this agent's if the leader does not respond."""
        if not self._replica.leads:
            with suppress(Refusal):
                return (await self._ask_leader(AskWatcherReports(project), Lane.BULK)).reports
        return await super().of_project(project)

    async def _ask_leader(self, request: Request, lane: Lane) -> WatcherReports:
        return await self._calls.request(self._replica.leader, request, WatcherReports, timeout_s=ASK_S, lane=lane)

    async def _serve_put(self, _sender: Sender, request: PutWatcherReport) -> WatcherReports:
        self._store(request.path, request.report)
        return WatcherReports({})

    async def _serve_ask(self, _sender: Sender, request: AskWatcherReports) -> WatcherReports:
        return WatcherReports(await super().of_project(request.project))

    def _store(self, path: str, report: Reported) -> None:
        if path not in self.own:
            self.keep_only(self._replica.table.rows.triggered)
        self.keep(path, report)
