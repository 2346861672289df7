"""The workspaces on this agent: opened for attempts, and deleted when no run needs them (docs/design/tasks.md)."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from agent.errors import AgentStopped, Refusal
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.rows.model import RUN_SUCCESSFUL, FinishedRow, Run
from agent.runtable.rows.workspace_rows import EVICTED_MAX, KEEP_MS
from agent.runtable.runs.workspaces import completed_steps
from agent.store.disk_budget import Folder
from agent.store.errors import StoreError
from agent.store.history.history import HistoryRow
from agent.store.run_records import run_of
from agent.worker.attempt import LocalAttempt
from agent.worker.workspace_disk import WorkspaceDisk, volumes_beside
from executors.base import Executor, Privileged
from executors.errors import ExecutorError
from executors.given import NAME as GIVEN

log = logging.getLogger(__name__)

PAUSE_S: Final = 1.0  # between two checks of all workspaces, at least
AGAIN_MS: Final = 600_000  # after a removal that has failed
MEASURE_MS: Final = 30_000  # between two measurements of a workspace that is in use
ANNOUNCE_S: Final = 2.0  # how long an eviction waits for the run table to record it


class WorkspaceLost(Exception):
    """The folder of a run is not on this agent's disk any more."""


class _Measurement(NamedTuple):
    """A workspace as it was at a time. folder: None if it is outside the disk budget."""

    run_id: str
    ended_ms: int | None
    at_ms: int
    folder: Folder | None


@dataclass(eq=False)
class Workspaces:
    """The keeper of one agent's workspaces.

    Attributes:
        has_work: returns whether an attempt of a run may be running here.
        keep_budget: evicts data if the disk is short. It raises OSError.
    """

    replica: Replica
    disk: WorkspaceDisk
    executors: Mapping[str, Executor]
    agent_id: str
    has_work: Callable[[str], bool]
    keep_budget: Callable[[], Awaitable[None]]
    _runs: dict[str, str] = field(default_factory=dict)  # by workspace, the last run that has used it
    _discarded: dict[str, float] = field(default_factory=dict)  # by workspace, when to try its removal
    _measured: dict[str, _Measurement] = field(default_factory=dict)  # by workspace
    _unannounced: list[str] = field(default_factory=list)  # evicted workspaces that the run table does not know of
    _measuring: asyncio.Lock = field(default_factory=asyncio.Lock)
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
            if not (self._runs or self._discarded or self._unannounced):
                self._opened.clear()
                await self._opened.wait()
            changed = self.replica.changed()
            next_ms = await self.sweep()
            if await self._measure():
                with suppress(OSError):  # the values' own check logs it
                    await self.keep_budget()
            if any(folder.ended_ms is None for folder in self.folders):
                next_ms = min(next_ms, self.replica.settled_ms() + MEASURE_MS)
            if (names := self._unannounced[:]) and await self._announce(names):
                self._unannounced = [name for name in self._unannounced if name not in names]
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
        await self._remove_discarded(now_ms)
        return min((*(due_ms.get(name, 0) for name in self._runs), *self._discarded.values()), default=math.inf)

    async def _remove_discarded(self, now_ms: int) -> None:
        for name in [name for name, at_ms in self._discarded.items() if at_ms <= now_ms]:
            if await self._remove(name):
                del self._discarded[name]
            else:
                self._discarded[name] = now_ms + AGAIN_MS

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

    # -- the disk budget -----------------------------------------------------------------------------------------------

    @property
    def folders(self) -> list[Folder]:
        """The workspaces, as last measured."""
        return [found.folder for name, found in self._measured.items() if found.folder and name in self._runs]

    async def refresh(self) -> None:
        """Delete the workspaces that are due, and measure the others."""
        await self.sweep()
        await self._measure()

    async def _measure(self) -> bool:
        """Measure the workspaces that may have changed. Return whether a finished run's is among them."""
        has_new = False
        async with self._measuring:
            self._measured = {name: found for name, found in self._measured.items() if name in self._runs}
            for name, run_id in tuple(self._runs.items()):
                if self._is_measured(name, run_id) or (run := await self._run(run_id)) is None:
                    continue
                ended_ms = run.finished_at_ms if run.final else None
                is_resumable = _name_of(run) == name and bool(completed_steps(run))
                folder = None
                if (size := await asyncio.to_thread(self.disk.size, name)) is not None:
                    folder = Folder(name, run.project, run.namespace, run.job, size, ended_ms, is_resumable)
                    has_new |= ended_ms is not None
                self._measured[name] = _Measurement(run_id, ended_ms, self.replica.settled_ms(), folder)
        return has_new

    def _is_measured(self, name: str, run_id: str) -> bool:
        """Return whether the last measurement of a workspace is still good."""
        rows = self.replica.table.rows
        found = self._measured.get(name)
        if found is None or found.run_id != run_id:
            return False
        if run_id in rows.runs:
            return found.ended_ms is None and self.replica.settled_ms() < found.at_ms + MEASURE_MS
        if (row := rows.finished.get(run_id)) is not None:
            return found.ended_ms == row.finished_at_ms
        return found.ended_ms is not None

    async def _run(self, run_id: str) -> Run | None:
        if (run := self.replica.run(run_id)) is not None:
            return run
        try:
            row = await asyncio.to_thread(self.replica.history.get, run_id)
            return None if row is None else run_of(row)
        except StoreError:  # `_due_ms` logs it
            return None

    async def evict(self, folders: Sequence[Folder]) -> list[Folder]:
        """Delete workspaces early, unless a run uses them again. Return those that were deleted.

        The run table hears of it first, so this agent knows every retry that was accepted before, and later retries
        start over. If the table cannot be written, as with a full disk or during an upgrade, it hears afterwards.
        """
        folders = [*filter(self._is_idle, folders)]
        if not folders:
            return []
        is_announced = await self._announce([folder.name for folder in folders])
        async with self._sweeping:
            present = [*filter(self._is_idle, folders)]
            self._discard([folder.name for folder in present])
            evicted = [folder for folder in present if folder.name not in self._runs]
            await self._remove_discarded(self.replica.settled_ms())
        if not is_announced:
            self._unannounced = [*self._unannounced, *(folder.name for folder in evicted)][-EVICTED_MAX:]
            self._opened.set()
        return evicted

    def _is_idle(self, folder: Folder) -> bool:
        """Return whether a workspace is still here, and no attempt has worked in it since it was measured."""
        run_id = self._runs.get(folder.name)
        if run_id is None or self.has_work(run_id):
            return False
        return self._is_measured(folder.name, run_id) and self._measured[folder.name].folder == folder

    async def _announce(self, names: Sequence[str]) -> bool:
        """Tell the run table of evictions, and return whether it has recorded them."""
        try:
            async with asyncio.timeout(ANNOUNCE_S):
                await self.replica.propose(c.EvictWorkspaces(self.replica.clock_ms(), self.agent_id, tuple(names)))
        except Refusal, AgentStopped, TimeoutError:
            return False
        return True


def _name_of(run: Run) -> str:
    """Return the name of the folder that a run can still use; "" = none."""
    return "" if run.workspace is None or run.workspace.gone else run.workspace.name


def _warn_of_leftover(name: str, why: str) -> None:
    log.warning("a workspace cannot be deleted", extra={"workspace": name, "error": why})
