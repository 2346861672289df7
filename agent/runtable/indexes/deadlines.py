"""All deadlines: an index of `Table`.

When a row changes, its old deadline stays in the heap. Each deadline that is taken out is therefore compared with its
row. Outdated entries are removed once they outnumber the others. So there are at most twice as many entries as
deadlines, plus `SPARE` (P12).
"""

from __future__ import annotations

import heapq
import sys
from collections import deque
from typing import Final

from agent.runtable.indexes import sla
from agent.runtable.rows.model import FinishedRow, Instance, Run, TableImage
from agent.runtable.rows.notification_rows import Event

# The kinds of deadlines. Deadlines at the same time fire in this order.
RUN, INSTANCE, REQUEST, FINISHED, GATE, SLA, EVENT, START, PROJECT = range(9)
Deadline = tuple[int, int, str, str]  # due_ms, kind, run id or key, instance name or place of a gate or SLA

SPARE: Final = 1024


class Deadlines:
    """The deadlines of runs, gates, instances, SLAs, notifications, requests and small rows of finished runs."""

    def __init__(self, rows: TableImage) -> None:
        """Create an empty index. rows: the table's rows, which are only read here."""
        self._rows = rows
        self._work: list[Deadline] = []  # a heap: runs, gates, instances, SLAs and notifications
        self._work_max = SPARE
        self._requests: list[Deadline] = []  # a heap with one entry per request; never outdated
        # The IDs and log indexes of finished runs, in order of time. A tuple for each would take five times the memory.
        self._finished_ids: deque[str] = deque()
        self._finished_indexes: deque[int] = deque()

    @classmethod
    def of(cls, rows: TableImage) -> Deadlines:
        """Return the index with all deadlines of the rows, except those of notifications."""
        index = cls(rows)
        index._work_max = sys.maxsize  # no entry is outdated yet
        for run in rows.runs.values():
            index.add_run(run)
            index.add_slas(run)
            for number, gate in enumerate(run.gates):
                if gate.due_ms is not None:
                    index._add((gate.due_ms, GATE, run.id, str(number)))
            for instance in run.instances:
                if instance.due_ms is not None:
                    index.add_instance(run, instance)
        for name, project in rows.projects.items():
            if project.for_tests:
                index.add_project(name, project.until_ms)
        for key in rows.requests:
            index.add_request(key)
        for run_id, row in rows.finished.items():
            index.add_finished(run_id, row)
        index._work_max = len(index._work) + SPARE
        return index

    def parts(self) -> list[object]:
        """Return all entries, to free them a few at a time."""
        return [*self._work, *self._requests, *self._finished_ids, *self._finished_indexes]

    def add_run(self, run: Run) -> None:
        """Add the time-out of a run, and the time at which it is too late to start."""
        if run.end_due_ms is not None:
            self._add((run.end_due_ms, RUN, run.id, ""))
        self.add_start(run)

    def add_start(self, run: Run) -> None:
        """Add the time at which a run is too late to start, if it has one."""
        due_ms = run.start_due_ms
        if due_ms is not None:
            self._add((due_ms, START, run.id, ""))

    def add_instance(self, run: Run, instance: Instance) -> None:
        """Add the deadline of an instance's state, if it has one."""
        if instance.due_ms is not None:
            self._add((instance.due_ms, INSTANCE, run.id, instance.plan.name))
        if instance.blocked:
            self.add_start(run)

    def add_gate(self, run: Run, number: int) -> None:
        """Add the deadline of a gate, if it has one of its own. If it was the last to open, the run may start now."""
        due_ms = run.gates[number].due_ms
        if due_ms is not None:
            self._add((due_ms, GATE, run.id, str(number)))
        self.add_start(run)

    def add_slas(self, run: Run) -> None:
        """Add the SLAs of a run and its instances."""
        for due_ms, number in sla.deadlines(run):
            self._add((due_ms, SLA, run.id, str(number)))

    def add_event(self, event: Event) -> None:
        """Add the time at which a notification is given up."""
        self._add((event.give_up_ms, EVENT, event.id, ""))

    def add_project(self, name: str, until_ms: int) -> None:
        """Add the time at which a project for tests is deleted."""
        self._add((until_ms, PROJECT, name, ""))

    def _add(self, deadline: Deadline) -> None:
        heapq.heappush(self._work, deadline)
        if len(self._work) > self._work_max:
            self._work = [deadline for deadline in set(self._work) if self.meaningful(deadline)]
            heapq.heapify(self._work)
            self._work_max = 2 * len(self._work) + SPARE

    def add_request(self, key: str) -> None:
        """Add the time at which a request may be forgotten."""
        heapq.heappush(self._requests, (self._rows.requests[key].keep_ms, REQUEST, key, ""))

    def add_finished(self, run_id: str, row: FinishedRow) -> None:
        """Add a finished run. It must be the latest."""
        self._finished_ids.append(run_id)
        self._finished_indexes.append(row.index)
        if len(self._finished_ids) > 2 * len(self._rows.finished) + SPARE:
            entries = zip(self._finished_ids, self._finished_indexes, strict=True)
            kept = dict(entry for entry in entries if self._is_kept(*entry))
            self._finished_ids = deque(kept)
            self._finished_indexes = deque(kept.values())

    def oldest_finished(self) -> str | None:
        """Return the run that ended first among those with a small row that is not spared."""
        while self._finished_ids and not self._is_kept(self._finished_ids[0], self._finished_indexes[0]):
            self._finished_ids.popleft()
            self._finished_indexes.popleft()
        return self._finished_ids[0] if self._finished_ids else None

    def _is_kept(self, run_id: str, index: int) -> bool:
        """Return whether this is the last end of a run that can expire. A run can end twice in a millisecond."""
        row = self._rows.finished.get(run_id)
        return row is not None and row.index == index and run_id not in self._rows.spared

    def _forget_ms(self, finished_at_ms: int) -> int:
        return finished_at_ms + self._rows.limits.finished_keep_ms

    def due_ms(self) -> int | None:
        """Return the earliest deadline, or None if there is none."""
        first = self._first()
        return first[0] if first is not None else None

    def _first(self) -> Deadline | None:
        firsts = [heap[0] for heap in (self._work, self._requests) if heap]
        run_id = self.oldest_finished()
        if run_id is not None:
            firsts.append((self._forget_ms(self._rows.finished[run_id].finished_at_ms), FINISHED, run_id, ""))
        return min(firsts, default=None)

    def pop_due(self, now_ms: int) -> Deadline | None:
        """Remove and return the earliest valid deadline at or before `now_ms`.

        That of a finished run is returned but stays until its row is removed.
        """
        while (first := self._first()) is not None and first[0] <= now_ms:
            if first[1] == FINISHED:
                return first
            heapq.heappop(self._requests if first[1] == REQUEST else self._work)
            if self.meaningful(first):
                return first
        return None

    def meaningful(self, deadline: Deadline) -> bool:
        """Return whether a deadline still agrees with its row."""
        due_ms, kind, key, _name = deadline
        if kind == REQUEST:
            request = self._rows.requests.get(key)
            return request is not None and request.keep_ms == due_ms
        if kind == FINISHED:
            return key in self._rows.finished and key not in self._rows.spared
        if kind == PROJECT:
            project = self._rows.projects.get(key)
            return project is not None and project.until_ms == due_ms
        if kind == EVENT:
            event = self._rows.events.get(key)
            return event is not None and event.give_up_ms == due_ms
        run = self._rows.runs.get(key)
        return run is not None and self._is_of_run(run, deadline)

    def _is_of_run(self, run: Run, deadline: Deadline) -> bool:
        due_ms, kind, _run_id, name = deadline
        if kind == RUN:
            return run.end_due_ms == due_ms
        if kind == START:
            return run.start_due_ms == due_ms
        if kind == SLA:
            return (due_ms, int(name)) in sla.deadlines(run)
        if kind == GATE:
            return int(name) < len(run.gates) and run.gates[int(name)].due_ms == due_ms
        instance = run.instance(name)
        return instance is not None and instance.due_ms == due_ms
