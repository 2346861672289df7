"""Workspaces in memory, and the check that no instance gets one without the files of the instances before it."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from agent.runtable.rows.model import Instance, InstanceState, Reason, Run
from agent.store.history.history import History
from agent.store.run_records import run_of
from agent.worker.workspace_disk import WorkspaceDisk
from tests.days.warehouse.model import Wrong

RULE: Final = "a workspace has the files of earlier instances"


class MemoryDisk(WorkspaceDisk):
    """The workspaces of a host. Each successful attempt leaves a file with the name of its instance."""

    def __init__(self, history: History) -> None:
        super().__init__(Path())
        self._history = history
        self._runs: dict[str, str] = {}
        self._users: dict[str, str] = {}
        self._files: dict[Path, set[str]] = {}

    def found(self) -> dict[str, str]:
        """See WorkspaceDisk."""
        return dict(self._runs)

    def exists(self, name: str) -> bool:
        """See WorkspaceDisk."""
        return name in self._runs

    def has_other_user(self, name: str, user: str) -> bool:
        """See WorkspaceDisk."""
        return name in self._runs and self._users[name] != user

    def open(self, name: str, run_id: str, *, any_user: bool, user: str = "") -> None:
        """See WorkspaceDisk."""
        self._runs[name], self._users[name] = run_id, user
        self._files.setdefault(self.files(name), set())

    def size(self, name: str) -> int | None:
        """See WorkspaceDisk."""
        return None

    def sync(self, name: str) -> None:
        """See WorkspaceDisk."""
        if name not in self._runs:
            raise FileNotFoundError(name)

    def discard(self, name: str) -> str:
        """See WorkspaceDisk."""
        self._runs.pop(name, None)
        self._files.pop(self.files(name), None)
        return name

    def remove(self, name: str) -> bool:
        """See WorkspaceDisk."""
        return True

    def write(self, folder: Path | None, instance: str) -> None:
        """Leave the file of an instance, if it has a folder."""
        if folder in self._files:
            self._files[folder].add(instance)

    def check(self, run: Run, name: str, folder: Path | None, table: str) -> None:
        """Raise Wrong if the folder of an instance lacks the file of one that its run counts as done."""
        instance = run.instance(name)
        if run.workspace is None or instance is None or not instance.plan.needs_files:
            return
        files = self._files.get(folder) if folder is not None else None
        missing = [
            one.plan.name for one in run.instances if self._has_written(one) and one.plan.name not in (files or ())
        ]
        if files is None or missing:
            raise Wrong(RULE, f"{name} of run {run.id[:6]} starts without {', '.join(missing) or 'a folder'}", table)

    def _has_written(self, instance: Instance) -> bool:
        row = self._history.get(instance.kept.run_id) if instance.kept is not None else None
        original = (run_of(row).instance(instance.plan.name) if row is not None else None) or instance
        done = instance.state is InstanceState.SUCCESS and original.reason is not Reason.MARKED
        return done and instance.plan.needs_files and instance.plan.at_once is None and not instance.dropped
