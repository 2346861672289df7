"""Wakes clients that follow a run or a replay when that row has changed, not with every change of the run table."""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

from agent.replication.replica import Replica
from agent.runtable.indexes.change_list import Follower


class RowWatchers:
    """Notifies watchers about changes of single rows. The cost per change does not depend on the number of clients."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._changes = Follower()
        self._awaited: dict[str, asyncio.Future[None]] = {}

    def next(self, row_id: str) -> asyncio.Future[None]:
        """Return a future that is done when this run or replay has changed. Call this before you read the row.

        The future is done at once if there is no such row, for example because the run has ended.
        """
        if row_id in self._awaited:
            return self._awaited[row_id]
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        table = self._replica.table
        if row_id not in table.rows.runs and row_id not in table.rows.replays:
            future.set_result(None)
            return future
        if not self._awaited:
            self._changes.take(table.run_changes)
            self._look_later()
        self._awaited[row_id] = future
        return future

    def _look_later(self) -> None:
        self._replica.changed().add_done_callback(self._look)

    def _look(self, _changed: asyncio.Future[None]) -> None:
        changed = self._changes.take(self._replica.table.run_changes)
        row_ids = list(self._awaited) if changed is None else changed
        for row_id in row_ids:
            if (future := self._awaited.pop(row_id, None)) is not None:
                future.set_result(None)
        if self._awaited:
            self._look_later()


ROW_WATCHERS: Final = web.AppKey("row_watchers", RowWatchers)
