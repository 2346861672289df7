"""The active, held and later runs of each job: an index of `Table` for `concurrency.py`."""

from __future__ import annotations

from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Run
from agent.util.groups import discard_member

_EMPTY: Final[dict[str, None]] = {}


class ConcurrencySlots:
    """The ids of each job's unfinished runs, in order of acceptance. A run that was brought back comes last.

    Held runs that have lent their place come before the other held ones.

    Attributes:
        piled: the runs with `pile_max`, which only the rules of 0.21.0 read.
    """

    def __init__(self) -> None:
        """Create an empty index."""
        self._active: dict[JobKey, dict[str, None]] = {}
        self._held: dict[JobKey, dict[str, None]] = {}
        self._behind: dict[JobKey, dict[str, None]] = {}
        self._of_file: dict[tuple[str, str, str], dict[str, None]] = {}
        self._with_values: dict[JobKey, dict[str, None]] = {}
        self._owed: set[str] = set()  # the held runs that have lent their place
        self.piled: set[str] = set()

    def add(self, run: Run) -> None:
        """Add a run, or move it to its present kind. It becomes the last of that."""
        if run.is_passenger:  # a batch takes only the place of its lead
            return
        kind = self._behind if run.behind else self._held if run.held else self._active
        self._drop(run, besides=kind)
        key = (run.project, run.job)
        kind.setdefault(key, {}).setdefault(run.id)
        if run.file:
            self._of_file.setdefault((*key, run.file), {}).setdefault(run.id)
        if run.one_per is not None:
            self._with_values.setdefault(key, {}).setdefault(run.id)
        if run.pile_max:
            self.piled.add(run.id)
        if run.held and run.lends and run.id not in self._owed:
            self._owed.add(run.id)
            kind[key] = dict.fromkeys(sorted(kind[key], key=lambda run_id: run_id not in self._owed))

    def remove(self, run: Run) -> None:
        """Remove a run that has left the table."""
        self._drop(run)
        self.piled.discard(run.id)
        discard_member(self._of_file, (run.project, run.job, run.file), run.id)
        discard_member(self._with_values, (run.project, run.job), run.id)

    def _drop(self, run: Run, besides: dict[JobKey, dict[str, None]] | None = None) -> None:
        key = (run.project, run.job)
        if besides is not self._held:
            self._owed.discard(run.id)
        for kind in (self._active, self._held, self._behind):
            if kind is not besides:
                discard_member(kind, key, run.id)

    def active(self, job: JobKey) -> dict[str, None]:
        """Return the active runs of a job. Read only."""
        return self._active.get(job, _EMPTY)

    def held(self, job: JobKey) -> dict[str, None]:
        """Return the held runs of a job, the next one first. Read only."""
        return self._held.get(job, _EMPTY)

    def behind(self, job: JobKey) -> dict[str, None]:
        """Return the runs of a job that wait for their past (`past.py`). Read only."""
        return self._behind.get(job, _EMPTY)

    def of_same_file(self, run: Run) -> list[str]:
        """Return the job's other unfinished runs for a run's file, sorted by id."""
        return sorted(self._of_file.get((run.project, run.job, run.file), _EMPTY).keys() - {run.id})

    def has_values(self, job: JobKey) -> bool:
        """Return whether an unfinished run of a job was accepted with `behavior.one_per`."""
        return job in self._with_values

    def longest(self) -> int:
        """Return how many runs the longest queue has."""
        return max(map(len, self._held.values()), default=0)
