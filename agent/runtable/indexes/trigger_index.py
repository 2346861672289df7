"""The changes of triggered jobs, for the leader, and the jobs that each job's success starts."""

from __future__ import annotations

from collections.abc import Collection

from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.triggered_rows import Triggered
from agent.util.groups import discard_member


class Triggers(ChangeList):
    """The paths of triggered jobs, in the order in which their rows or their unfinished runs have changed."""

    def __init__(self) -> None:
        super().__init__()
        self._after: dict[str, set[str]] = {}

    def replace(self, path: str, old: Triggered | None, new: Triggered | None) -> None:
        """Record that a job's row was added, changed or deleted."""
        project = path.partition("/")[0]
        for name in old.starts.success if old is not None else ():
            discard_member(self._after, f"{project}/{name}", path)
        for name in new.starts.success if new is not None else ():
            self._after.setdefault(f"{project}/{name}", set()).add(path)
        self.add(path)

    def after(self, path: str) -> Collection[str]:
        """Return the paths of the jobs whose `trigger.success` names this job."""
        return self._after.get(path, ())
