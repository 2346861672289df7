"""The places of a job under `max_active_runs`: which are free, and which are lent to whom (`concurrency.py`)."""

from __future__ import annotations

from collections.abc import Iterator

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import Overlap, Run
from agent.runtable.runs.values import without_conflicts
from agent.runtable.table import Table


def is_limited(run: Run) -> bool:
    """Return whether the run may have to wait for any other run of its job."""
    return run.max_active > 0 and run.overlap is not Overlap.ALLOW


def file_holder(table: Table, run: Run) -> str:
    """Return the active run of the job that is for the same file as this one, or ""."""
    others = table.concurrency.of_same_file(run) if run.file else ()
    return next((run_id for run_id in others if not table.rows.runs[run_id].held), "")


class Places:
    """The places of one job as they are now. Nothing here changes a row.

    Attributes:
        working: how many active runs do not lend their place.
    """

    def __init__(self, table: Table, job: JobKey) -> None:
        """Look at the active runs of a job."""
        self._table = table
        self._runs = table.rows.runs
        self._held = table.concurrency.held(job)
        active = [self._runs[run_id] for run_id in table.concurrency.active(job)]
        self._active = len(active)
        self._before_queue = active if table.concurrency.has_values(job) else None  # None = values do not matter
        self._lenders = [run for run in active if run.lends and not run.ending]
        self._latest_ms = max((run.scheduled_at_ms for run in self._lenders), default=0)
        self.working = sum(not run.lends for run in active)

    def is_free(self, limit: int) -> bool:
        """Return whether a new run with this limit finds a free place, and no run that waits for one."""
        return self._active < limit and next(self._queue(), None) is None

    def is_lent(self, limit: int, tick_ms: int, *, retried: bool = False) -> bool:
        """Return whether a run with this limit and tick can start in the place of runs that wait for dependencies.

        Among retried runs the tick alone decides, so that they keep their order.
        """
        if not retried and tick_ms >= self._latest_ms:
            return False
        lent = sum(tick_ms < run.scheduled_at_ms or (retried and not _is_retried(run)) for run in self._lenders)
        return lent > 0 and self._active - lent < limit

    def is_lent_to(self, run: Run) -> bool:
        """Return whether a run that is not active can start in the place of runs that wait for their dependencies.

        A held run that has lent its own place may take any of them. So may a run with `overlap: latest`, or one failed
        upstream tick would hold up all later ticks.
        """
        if run.one_per is not None or file_holder(self._table, run):
            return False
        if run.lends or run.overlap is Overlap.LATEST:
            return bool(self._lenders) and self._active - len(self._lenders) < run.max_active
        return self.is_lent(run.max_active, run.scheduled_at_ms, retried=_is_retried(run))

    def next_held(self) -> Run | None:
        """Return the held run that can start now: the first in the queue, or the first to which a place is lent."""
        for position, run in enumerate(self._queue()):
            has_room = self._active < run.max_active or not is_limited(run)
            if (position == 0 and has_room) or self.is_lent_to(run):
                return run
            if not self._lenders:
                break
        return None

    def _queue(self) -> Iterator[Run]:
        """Yield the held runs that wait for a place. Those that wait for their file or value hold up no others."""
        held: Iterator[Run] = map(self._runs.__getitem__, self._held)
        if self._before_queue is not None:
            held = without_conflicts(held, self._before_queue)
        return (run for run in held if not file_holder(self._table, run))


def _is_retried(run: Run) -> bool:
    return run.retried or bool(run.repeats)
