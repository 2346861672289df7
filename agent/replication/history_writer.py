"""The writer of the history: moves finished runs there from the run table, without losing any (P4)."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from agent.runtable.rows.model import Origin, Run
from agent.runtable.runs.lifecycle import FinishedRun
from agent.store.errors import HistoryFull
from agent.store.history.history import History, HistoryRow
from agent.store.run_records import history_row
from agent.util.notify import Notify

log = logging.getLogger(__name__)

RUNS_MAX: Final = 10_000  # waiting to be written; with more, applying waits (P12)
FULL_WAIT_S: Final = 2.0  # between checks of a full disk

Ended = tuple[int, tuple[FinishedRun, ...]]  # index of an entry, and the runs that it ended


class HistoryWriter:
    """The writer of the history, with its own thread. Start it with `run_forever`.

    runs: waiting runs by id. counts: runs that ended since this agent started, by (state, reason).
    passenger_counts: those of them that shared another run's execution.
    """

    def __init__(self, history: History, old_index: int, arrived: Callable[[], None]) -> None:
        """Create a writer.

        Args:
            old_index: runs up to this index ended before this agent started.
            arrived: called after each batch.
        """
        self.runs: dict[str, Run] = {}
        self.counts: Counter[tuple[str, str]] = Counter()
        self.passenger_counts: Counter[tuple[str, str]] = Counter()
        self._history = history
        self._old_index = old_index
        self._arrived = arrived
        self._covered_index = history.covered_index
        self._due: list[Ended] = []
        self._writing: list[Ended] = []
        self._queued = asyncio.Event()
        self._written = Notify()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="history")

    @property
    def is_crowded(self) -> bool:
        """Whether the history's disk is slower than the log's, so that no more runs may end for a while (P12)."""
        return len(self.runs) > RUNS_MAX

    def add(self, index: int, finished: tuple[FinishedRun, ...]) -> bool:
        """Queue the runs that the entry at `index` has ended. Returns False if the log is only being read again."""
        if index <= self._covered_index:
            return False
        self.runs |= {run_end.run.id: run_end.run for run_end in finished}
        self._due.append((index, finished))
        self._queued.set()
        if index <= self._old_index:
            return False
        counted = [end.run for end in finished if not end.noted and end.run.origin is not Origin.TEST]
        self.counts.update((run.state, run.reason or "") for run in counted)
        self.passenger_counts.update((run.state, run.reason or "") for run in counted if run.is_passenger)
        return True

    def reached(self, applied_index: int) -> int:
        """Return the index up to which the history has every ended run, except for its gaps and pruned runs."""
        due = self._writing or self._due
        return due[0][0] - 1 if due else applied_index

    async def run_forever(self) -> None:
        """Write waiting runs in batches. A failure is fatal: a finished run must not vanish (P4, P9)."""
        while True:
            await self._queued.wait()
            self._queued.clear()
            due, self._due = self._due, []
            self._writing = due
            rows = [row for index, finished in due for row in rows_of(index, finished)]
            await self.write(partial(self._history.append, rows))
            self._writing = []
            for _index, finished in due:
                for run_end in finished:
                    if self.runs.get(run_end.run.id) is run_end.run:
                        del self.runs[run_end.run.id]
            self._arrived()

    async def write(self, work: Callable[[], None]) -> None:
        """Run `work` on the history's thread, then wake callers that wait for the history. Raises what `work` raises.

        If the disk is full, it waits for space. Nothing is lost, because the log or another agent still has the data
        (P9).
        """
        while True:
            try:
                await asyncio.shield(asyncio.get_running_loop().run_in_executor(self._thread, work))
            except HistoryFull as error:
                log.warning("the disk is full; the history waits for space", extra={"error": str(error)})
                await asyncio.sleep(FULL_WAIT_S)
            else:
                break
        self._written.notify()

    def written(self) -> asyncio.Future[None]:
        """Return a future that completes after the next write to the history. See `Notify.next`."""
        return self._written.next()

    def close(self) -> None:
        """End the thread. Blocks. Runs that the history lacks are read from the log at the next start."""
        self._thread.shutdown()


def rows_of(index: int, finished: tuple[FinishedRun, ...]) -> list[HistoryRow]:
    """Return the history's rows for the runs that the entry at `index` ended."""
    return [history_row(index, ordinal, run_end) for ordinal, run_end in enumerate(finished)]
