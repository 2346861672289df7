"""The changes of schedules, for the leader's agenda (`agent/leader/schedules/agenda.py`), and the runs that catch up.

The agenda would otherwise have to look at every schedule after each command.
"""

from __future__ import annotations

from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.model import Run
from agent.util.groups import discard_member


class ScheduleChanges(ChangeList):
    """The keys (`project/job`) of schedules in the order of their last changes.

    Attributes:
        catching_up: the unfinished runs that catch up, by job.
        followers: by job, the schedules that run after it.
    """

    def __init__(self) -> None:
        """Create an empty list."""
        super().__init__()
        self.catching_up: dict[str, set[str]] = {}
        self.followers: dict[str, set[str]] = {}
        self._after: dict[str, str] = {}

    def follow(self, key: str, after: str) -> None:
        """Record after which job a schedule runs, "" = after none."""
        discard_member(self.followers, self._after.pop(key, ""), key)
        if after:
            self._after[key] = after
            self.followers.setdefault(after, set()).add(key)

    def add_run(self, run: Run) -> None:
        """Add a run that is in the table."""
        if run.catching_up:
            self.catching_up.setdefault(f"{run.project}/{run.job}", set()).add(run.id)

    def remove_run(self, run: Run) -> None:
        """Remove a run that has left the table."""
        if run.catching_up:
            key = f"{run.project}/{run.job}"
            discard_member(self.catching_up, key, run.id)
            if key not in self.catching_up:
                self.add(key)  # the next tick need not be caught up any more
