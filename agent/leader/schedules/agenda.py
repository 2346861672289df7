"""Which schedules need a decision, and when: the leader's view of all schedules, kept up to date by their changes.

Between ticks it costs nothing, however many schedules there are. A new leader reads all of them once, a few at a time.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from agent.leader.schedules.due_ticks import Upcoming, due_ms
from agent.runtable.rows.schedule_rows import Schedule
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks

AHEAD_MS: Final = 600_000  # how long before its tick a run is prepared
READ_AT_ONCE: Final = 100  # schedules in one step, to keep it short
SPARE: Final = 1024


class Agenda:
    """The schedules by the time of their next decision.

    Attributes:
        upcoming: the next ticks of timetables.
        due: the schedules (`project/job`) that need a decision now, longest first.
    """

    def __init__(self, when: Callable[[Schedule, int], int | None] | None = None) -> None:
        """Create an empty agenda.

        when: returns when to look at a schedule, by its row and mark. Default: when there is something to decide.
        """
        self.upcoming = Upcoming()
        self._prepares = when is None
        self._when = when or partial(due_ms, upcoming=self.upcoming)
        self.due: dict[str, None] = {}
        self._table: Table | None = None
        self._seen = 0  # changes of the table's schedules that were read
        self._unread: dict[str, None] = {}
        self._times: dict[str, int] = {}
        self._soon: list[tuple[int, str]] = []  # a heap of schedules to be prepared, by the same times
        self._heap: list[tuple[int, str]] = []  # entries that disagree with `_times` are outdated

    def read(self, table: Table) -> bool:
        """Read what has changed. Return whether more is left to read, because the step would take too long."""
        changes = table.schedule_changes
        keys = changes.since(self._seen) if table is self._table else None
        if keys is None:
            self.due.clear()
            self._times.clear()
            self._heap.clear()
            self._soon.clear()
            keys = list(table.rows.schedules)
            self._unread.clear()
        self._table = table
        self._seen = changes.count
        self._unread.update(dict.fromkeys(keys))
        for key in list(islice(self._unread, READ_AT_ONCE)):
            del self._unread[key]
            self._place(table, key)
        return bool(self._unread)

    def has_work(self, table: Table) -> bool:
        """Return whether a schedule is due, or has changed since `read`."""
        return bool(self.due) or table.schedule_changes.count != self._seen

    def _place(self, table: Table, key: str) -> None:
        row = table.rows.schedules.get(key)
        project, _, job = key.partition("/")
        applied = job in table.rows.jobs.get(project, {})
        mark_ms = schedule_ticks.mark_ms(table.rows, project, job)
        try:
            at_ms = self._when(row, mark_ms) if row is not None and applied else None
        except ValueError:  # the scheduler reports it, and puts only this schedule off
            at_ms = 0
        self.due.pop(key, None)
        if at_ms is None:
            self._times.pop(key, None)
        else:
            self.put_off(key, at_ms)
            if self._prepares:
                heapq.heappush(self._soon, (at_ms, key))
            if len(self._soon) > 2 * len(self._times) + SPARE:
                self._soon = [entry for entry in set(self._soon) if self._times.get(entry[1]) == entry[0]]
                heapq.heapify(self._soon)

    def put_off(self, key: str, until_ms: int) -> None:
        """Look at a schedule at this time, unless it changes before."""
        self.due.pop(key, None)
        self._times[key] = until_ms
        heapq.heappush(self._heap, (until_ms, key))
        if len(self._heap) > 2 * len(self._times) + SPARE:
            self._heap = [(at_ms, name) for name, at_ms in self._times.items()]
            heapq.heapify(self._heap)

    def advance(self, now_ms: int) -> None:
        """Add the schedules to `due` whose time has come."""
        while self._heap and self._heap[0][0] <= now_ms:
            at_ms, key = heapq.heappop(self._heap)
            if self._times.get(key) == at_ms:
                del self._times[key]
                self.due[key] = None

    def soon(self, now_ms: int, at_most: int) -> list[str]:
        """Return schedules whose next tick is near, each once."""
        found: list[str] = []
        while self._soon and self._soon[0][0] <= now_ms + AHEAD_MS and len(found) < at_most:
            at_ms, key = heapq.heappop(self._soon)
            if self._times.get(key) == at_ms:
                found.append(key)
        return found

    def next_ms(self) -> int | None:
        """Return when `advance` or `soon` may find something next, or None."""
        first = [self._heap[0][0]] if self._heap else []
        near = [self._soon[0][0] - AHEAD_MS] if self._soon else []
        return min((*first, *near), default=None)
