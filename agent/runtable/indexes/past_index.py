"""The ticks of each job that have a run which counts for later ticks: an index of `Table` for `past.py`."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS, Awaiting
from agent.runtable.rows.model import FinishedRow, Origin, Past, Run, TableImage

_NONE: Final = array("q")
_SCHEDULE: Final = Origin.SCHEDULE  # these two save time when a large table is loaded
_IGNORED: Final = Past.IGNORED


class PastTicks:
    """The index. A tick is in it as long as the table knows a run of it that counts."""

    def __init__(self, rows: TableImage, awaiting: Awaiting) -> None:
        """Create an empty index. rows, awaiting: those of the table, which are only read here."""
        self._rows = rows
        self._awaiting = awaiting
        self.ticks: dict[JobKey, array[int]] = {}  # in order

    def add(self, row: Run | FinishedRow) -> None:
        """Update the index for a run that was added to the table, or has ended."""
        if row.origin is not _SCHEDULE and row.origin not in TICK_ORIGINS:
            return
        if isinstance(row, FinishedRow) and (row.past is _IGNORED or (row.replaced and not self._has_run(row))):
            self.remove(row)
            return
        job = (row.project, row.job)
        tick_ms = row.scheduled_at_ms
        ticks = self.ticks.get(job)
        if ticks is None:
            self.ticks[job] = array("q", (tick_ms,))
        elif ticks[-1] < tick_ms:  # as nearly always
            ticks.append(tick_ms)
        elif ticks[place := bisect_left(ticks, tick_ms)] != tick_ms:
            ticks.insert(place, tick_ms)

    def remove(self, row: FinishedRow) -> None:
        """Update the index for a run that does not count any more. Another run of its tick may."""
        job = (row.project, row.job)
        tick_ms = row.scheduled_at_ms
        ticks = self.ticks.get(job, _NONE)
        place = bisect_left(ticks, tick_ms)
        known = place < len(ticks) and ticks[place] == tick_ms
        if known and not self._has_run(row):
            del ticks[place]
            if not ticks:
                del self.ticks[job]

    def _has_run(self, row: FinishedRow) -> bool:
        """Return whether a run stands for this one's tick and counts. `retry --latest` takes the tick from a run."""
        return any(map(self.counts, self._awaiting.runs_of(row.project, row.job, row.scheduled_at_ms)))

    def counts(self, run_id: str) -> bool:
        """Return whether the table knows a run and it counts for later ticks."""
        row = self._rows.finished.get(run_id)
        return run_id in self._rows.runs if row is None else row.past is not _IGNORED

    def before(self, job: JobKey, tick_ms: int) -> int | None:
        """Return the newest tick before this one."""
        ticks = self.ticks.get(job, _NONE)
        place = bisect_left(ticks, tick_ms)
        return ticks[place - 1] if place else None

    def after(self, job: JobKey, tick_ms: int) -> int | None:
        """Return the first tick after this one."""
        ticks = self.ticks.get(job, _NONE)
        place = bisect_right(ticks, tick_ms)
        return ticks[place] if place < len(ticks) else None

    def within(self, job: JobKey, after_ms: int, through_ms: int) -> array[int]:
        """Return the ticks after one time and up to another."""
        ticks = self.ticks.get(job, _NONE)
        return ticks[bisect_right(ticks, after_ms) : bisect_right(ticks, through_ms)]

    def waiters(self, row: Run | FinishedRow) -> list[str]:
        """Return the runs that wait for their past, which this run may be or have been."""
        return [run.id for run in self.next_runs(row) if run.behind]

    def waiters_after(self, job: JobKey, after_ms: int, through_ms: int) -> list[str]:
        """Return the runs that wait for their past, which a tick after one time and up to another may be.

        Runs at times that are no ticks can lie between a tick and the run that waits for it.
        """
        runs = self._rows.runs
        found = list[str]()
        tick_ms = self.after(job, after_ms)
        while tick_ms is not None:
            of_tick = [runs[run_id] for run_id in self._awaiting.runs_of(*job, tick_ms) if run_id in runs]
            found += (run.id for run in of_tick if run.behind)
            if any(run.previous_ms is not None and tick_ms > through_ms for run in of_tick):
                break
            tick_ms = self.after(job, tick_ms)
        return found

    def next_runs(self, row: Run | FinishedRow) -> list[Run]:
        """Return the unfinished runs of the tick after that of a run."""
        following = self.after((row.project, row.job), row.scheduled_at_ms) if row.origin in TICK_ORIGINS else None
        if following is None:
            return []
        runs = self._rows.runs
        run_ids = self._awaiting.runs_of(row.project, row.job, following)
        return [runs[run_id] for run_id in run_ids if run_id in runs]
