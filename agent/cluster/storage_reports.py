"""What each agent keeps within its disk budget, for the metrics and for `prime cluster limits`."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

import msgspec

from agent.cluster.local_values import WORKSPACE, LocalValues
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.agent_rows import Agent
from agent.store.disk_budget import usage_ratios
from transport.frames import Lane

ASK_S: Final = 1.0  # how long a report waits for another agent


class Stored(msgspec.Struct, array_like=True, frozen=True):
    """The size of one kind of data in a namespace."""

    project: str
    namespace: str
    kind: str
    size: int


class GetStorage(Request, frozen=True):
    """Request for an agent's `StorageReport`."""


class StorageReport(Response, frozen=True):
    """Response with the disk budget of one agent.

    Attributes:
        stored: largest first.
        ratios: how much of each limit is used.
        evictions: the early evictions since the agent started, by kind.
    """

    stored: tuple[Stored, ...]
    ratios: dict[str, float]
    evictions: dict[str, int]


class StorageReports:
    """The reports of this agent and the others. calls: None = the agent is alone."""

    def __init__(self, local: LocalValues, replica: Replica, calls: Calls | None) -> None:
        self._local = local
        self._replica = replica
        self._calls = calls
        if calls is not None:
            calls.serve(GetStorage, self._serve)

    async def own(self) -> StorageReport | None:
        """Return this agent's report; None if its disk cannot be read."""
        try:
            snapshot = await self._local.snapshot()
        except OSError:  # the check of the limits logs it
            return None
        sizes = Counter[tuple[str, str, str]]()
        for held in snapshot.values:
            sizes[held.project, held.namespace, held.kind.value] += held.size
        for folder in snapshot.folders:
            sizes[folder.project, folder.namespace, WORKSPACE] += folder.size
        return StorageReport(
            tuple(Stored(*key, size) for key, size in sizes.most_common()),
            {limit.value: round(ratio, 4) for limit, ratio in usage_ratios(snapshot).items()},
            {str(kind): count for kind, count in self._local.evictions.items()},
        )

    async def by_agent(self) -> dict[str, StorageReport]:
        """Return the reports of the agents that respond, by agent ID."""
        agents = [*self._replica.table.rows.agents.values()]
        reports = await asyncio.gather(*map(self._ask, agents))
        return {agent.id: report for agent, report in zip(agents, reports, strict=True) if report is not None}

    async def _ask(self, agent: Agent) -> StorageReport | None:
        if self._calls is None or agent.node == self._replica.driver.node.id:
            return await self.own()
        if agent.lost:
            return None
        try:
            return await self._calls.request(agent.node, GetStorage(), StorageReport, timeout_s=ASK_S, lane=Lane.BULK)
        except Refusal:
            return None

    async def _serve(self, _sender: Sender, _request: GetStorage) -> StorageReport:
        if (report := await self.own()) is None:
            raise Refusal("unavailable", "the agent cannot read its disk", 503)
        return report
