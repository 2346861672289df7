"""The workspaces on this agent: opened for attempts, and deleted when no run needs them (docs/design/tasks.md)."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.replication.replica import Replica
from agent.runtable.rows.model import RUN_SUCCESSFUL, FinishedRow, Run
from agent.runtable.rows.workspace_rows import KEEP_MS
from agent.store.errors import StoreError
from agent.store.history.history import HistoryRow
from agent.worker.attempt import LocalAttempt
from agent.worker.workspace_disk import WorkspaceDisk, volumes_beside
from executors.base import Executor, Privileged
from executors.errors import ExecutorError
from executors.given import NAME as GIVEN

log = logging.getLogger(__name__)

PAUSE_S: Final = 1.0  # between two checks of all workspaces, at least
AGAIN_MS: Final = 600_000  # after a removal that has failed


class WorkspaceLost(Exception):
    """The folder of a run is not on this agent's disk any more."""


@dataclass(eq=False)
class Workspaces:
    """The keeper of one agent's workspaces. has_work: returns whether an attempt of a run may be running here."""

    replica: Replica
    disk: WorkspaceDisk
    executors: Mapping[str, Executor]
    agent_id: str
    has_work: Callable[[str], bool]
    _runs: dict[str, str] = field(default_factory=dict)  # by workspace, the last run that has used it
    _discarded: dict[str, float] = field(default_factory=dict)  # by workspace, when to try its removal
    _opening: asyncio.Lock = field(default_factory=asyncio.Lock)
    _sweeping: asyncio.Lock = field(default_factory=asyncio.Lock)
    _opened: asyncio.Event = field(default_factory=asyncio.Event)

    async def open(self, attempt: LocalAttempt, run: Run) -> None:
        """Give an attempt the workspace of its run. Fail hooks and teardowns also run if it is lost.

        Raises WorkspaceLost, OSError.
        """
        workspace = run.workspace
        instance = run.instance(attempt.instance)
        if workspace is None or instance is None or instance.plan.sensor is not None:
            return
        name = workspace.name
        attempt.workspace = None
        async with self._opening:
            is_here = workspace.agent == self.agent_id and not workspace.gone
            if is_here and await asyncio.to_thread(self.disk.has_other_user, name, attempt.user):
                if instance.plan.needs_files:
                    why = "the user of its namespace has changed since the workspace was made"
                    raise WorkspaceLost(f"{why}; `prime run retry` starts over")
            elif is_here and (not workspace.used or await asyncio.to_thread(self.disk.exists, name)):
                self._runs[name] = run.id
                self._opened.set()
                any_user = not set(workspace.executors) <= {"process", GIVEN}
                await asyncio.to_thread(self.disk.open, name, run.id, any_user=any_user, user=attempt.user)
                attempt.workspace = self.disk.files(name)
            elif instance.plan.needs_files:
                raise WorkspaceLost(self._gone(name))

    def folder_of(self, run: Run) -> Path | None:
        """Return the folder that a run has on this agent, even if an earlier process has opened it."""
        workspace = run.workspace
        return self.disk.files(workspace.name) if workspace is not None and workspace.agent == self.agent_id else None

    async def close(self, attempt: LocalAttempt, run: Run) -> None:
        """Make durable what an attempt has written, if later instances may need it. Raises WorkspaceLost."""
        workspace = run.workspace
        instance = run.instance(attempt.instance)
        if workspace is None or workspace.agent != self.agent_id or instance is None or not instance.plan.needs_files:
            return
        try:
            await asyncio.to_thread(self.disk.sync, workspace.name)
        except FileNotFoundError:
            raise WorkspaceLost(self._gone(workspace.name)) from None
        except OSError as error:
            raise WorkspaceLost(f"the workspace on {self.agent_id} cannot be written to disk: {error}") from error

    def _gone(self, name: str) -> str:
        return f"the workspace {self.disk.files(name)} on {self.agent_id} is gone; `prime run retry` starts over"

    async def run_forever(self) -> None:
        """Delete each workspace when it is due. The table must be fresh. Ends when cancelled."""
        try:
            self._runs = await asyncio.to_thread(self.disk.found) | self._runs
        except OSError as error:
            log.warning("old workspaces cannot be listed, and are not deleted", extra={"error": str(error)})
        while True:
            if not (self._runs or self._discarded):
                self._opened.clear()
                await self._opened.wait()
            changed = self.replica.changed()
            next_ms = await self.sweep()
            await asyncio.sleep(PAUSE_S)
            await asyncio.wait({changed}, timeout=max(0, min(next_ms - self.replica.settled_ms(), AGAIN_MS)) / 1000)

    async def sweep(self) -> float:
        """Delete the workspaces that are due. Return when the next one is."""
        async with self._sweeping:
            return await self._sweep()

    async def _sweep(self) -> float:
        now_ms = self.replica.settled_ms()
        due_ms = {name: await self._due_ms(name) for name in tuple(self._runs)}
        self._discard([name for name, at_ms in due_ms.items() if at_ms <= now_ms])
        for name in [name for name, at_ms in self._discarded.items() if at_ms <= now_ms]:
            if await self._remove(name):
                del self._discarded[name]
            else:
                self._discarded[name] = now_ms + AGAIN_MS
        return min((*(due_ms.get(name, 0) for name in self._runs), *self._discarded.values()), default=math.inf)

    async def _due_ms(self, name: str) -> float:
        """Return when a workspace can be deleted, as far as its last run is concerned."""
        replica = self.replica
        run_id = self._runs[name]
        run = replica.table.rows.runs.get(run_id)
        if run is not None:
            return math.inf if _name_of(run) == name else 0
        ended: FinishedRow | Run | HistoryRow | None = replica.table.rows.finished.get(run_id) or replica.run(run_id)
        try:
            if ended is None:
                ended = await asyncio.to_thread(replica.history.get, run_id)
        except StoreError as error:
            log.warning("the run of a workspace cannot be read", extra={"run": run_id, "error": str(error)})
            return replica.settled_ms() + AGAIN_MS
        return 0 if ended is None or ended.state in RUN_SUCCESSFUL else (ended.finished_at_ms or 0) + KEEP_MS

    def _discard(self, names: list[str]) -> None:
        """Discard workspaces, unless a repair has taken them over. No command is applied between check and rename."""
        users = {_name_of(run): run.id for run in self.replica.table.rows.runs.values()} if names else {}
        for name in names:
            if name and name in users:
                self._runs[name] = users[name]
            elif not self.has_work(self._runs[name]):
                try:
                    self._discarded[self.disk.discard(name)] = 0
                except OSError as error:
                    _warn_of_leftover(name, f"{error}; the agent will retry when it next starts")
                del self._runs[name]

    async def _remove(self, name: str) -> bool:
        """Delete a discarded workspace. An engine deletes what its containers have written as other users."""
        if await asyncio.to_thread(self.disk.remove, name):
            return True
        why = "the workspace contains files owned by another user"
        folders = [self.disk.files(name)]
        if await asyncio.to_thread((volumes := volumes_beside(folders[0])).exists):
            folders.append(volumes)
        for executor in self.executors.values():
            if isinstance(executor, Privileged):
                try:
                    for folder in folders:
                        await executor.drop_folder(folder)
                except ExecutorError as error:
                    why += f"; {error}"
        if await asyncio.to_thread(self.disk.remove, name):
            return True
        _warn_of_leftover(name, why)
        return False


def _name_of(run: Run) -> str:
    """Return the name of the folder that a run can still use; "" = none."""
    return "" if run.workspace is None or run.workspace.gone else run.workspace.name


def _warn_of_leftover(name: str, why: str) -> None:
    log.warning("a workspace cannot be deleted", extra={"workspace": name, "error": why})
