"""Which gates wait for which runs and ticks, and which HTTP requests are due: an index of `Table`.

The index leads from a run to the runs that wait for it, so the end of a run costs as much as there are runs that wait
for its job, however many ticks each of them waits for.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from agent.runtable.rows.gate_rows import Gate, GateKind
from agent.runtable.rows.model import FinishedRow, Origin, Run, TableImage, tick_key
from agent.util.groups import discard_member

SPARE: Final = 1024

GateKey = tuple[str, int]  # run id, place of the gate
Poll = tuple[int, str, int]  # next_ms, run id, place of the gate
JobKey = tuple[str, str]  # project, job
Tick = tuple[str, str, int]  # project, job, scheduled_at_ms
TICK_ORIGINS: Final = frozenset({Origin.SCHEDULE, Origin.REPLAY, Origin.EXTERNAL})
"""The origins of runs that stand for a tick.

`TableImage.ticks` has only that of the schedule; a tick can have several.
"""


def _never(_key: GateKey) -> bool:
    return False


class Awaiting:
    """The waiting gates.

    Attributes:
        of_runs: the gates by the run that they wait for.
        of_jobs: by job, the gates that wait for ticks of it, each with these ticks in order.
        passed: by job, the gates for it whose runs may have done work: they no longer wait, or the run was retried.
            Gates for a run are under its id.
        beside: by tick, the runs that stand for it besides the schedule's, with finished ones.
        touched: the jobs whose waiters the current command has looked up, because their gates may be decided.
    """

    def __init__(self, rows: TableImage) -> None:
        """Create an empty index. rows: the table's rows, which are only read here."""
        self._rows = rows
        self.of_runs: dict[str, set[GateKey]] = {}
        self.of_jobs: dict[JobKey, dict[GateKey, Sequence[int]]] = {}
        self.passed: dict[JobKey | str, set[GateKey]] = {}
        self.beside: dict[Tick, tuple[str, ...]] = {}
        self.touched: set[JobKey] = set()
        self._polls: list[Poll] = []  # a heap; outdated entries are removed as in `deadlines.py`
        self._aside: list[Poll] = []  # a heap of gates that were found to be slow
        self._polls_max = SPARE

    def index(self, run: Run, number: int) -> None:
        """Update the index for one gate of a run in the table."""
        gate = run.gates[number]
        if gate.waits and not (run.behind and number):
            self._add(run.id, number, gate)
        else:
            self._remove(run.id, number, gate)
        self._index_passed((run.id, number), gate, passed=run.retried or not gate.waits)

    def drop(self, run: Run) -> None:
        """Remove the gates of a run that leaves the table."""
        for number, gate in enumerate(run.gates):
            self._remove(run.id, number, gate)
            self._index_passed((run.id, number), gate, passed=False)

    def _index_passed(self, key: GateKey, gate: Gate, *, passed: bool) -> None:
        plan = gate.plan
        awaited = plan.run_id if plan.kind is GateKind.RUN else (plan.project, plan.job)
        if passed and plan.kind is not GateKind.HTTP:
            self.passed.setdefault(awaited, set()).add(key)
        else:
            discard_member(self.passed, awaited, key)

    def _add(self, run_id: str, number: int, gate: Gate) -> None:
        plan = gate.plan
        key = (run_id, number)
        if plan.kind is GateKind.RUN:
            self.of_runs.setdefault(plan.run_id, set()).add(key)
        if plan.ticks_ms:
            self.touched.add((plan.project, plan.job))
            self.of_jobs.setdefault((plan.project, plan.job), {})[key] = sorted(plan.ticks_ms)
        if plan.kind is GateKind.HTTP:
            heapq.heappush(self._polls, (gate.next_ms, run_id, number))
            if len(self._polls) + len(self._aside) > self._polls_max:
                self._polls = [poll for poll in {*self._polls, *self._aside} if self._meaningful(poll)]
                self._aside = []
                heapq.heapify(self._polls)
                self._polls_max = 2 * len(self._polls) + SPARE

    def _remove(self, run_id: str, number: int, gate: Gate) -> None:
        plan = gate.plan
        key = (run_id, number)
        if plan.kind is GateKind.RUN:
            discard_member(self.of_runs, plan.run_id, key)
        discard_member(self.of_jobs, (plan.project, plan.job), key)

    def add_run(self, run_id: str, row: Run | FinishedRow) -> None:
        """Add a run, or the small row of a finished one."""
        if row.origin is not Origin.SCHEDULE and row.origin in TICK_ORIGINS:
            tick = (row.project, row.job, row.scheduled_at_ms)
            self.beside[tick] = tuple(sorted({*self.beside.get(tick, ()), run_id}))

    def forget_run(self, run_id: str, row: Run | FinishedRow) -> None:
        """Remove a run whose small row is deleted, or that gets another name."""
        tick = (row.project, row.job, row.scheduled_at_ms)
        left = tuple(other for other in self.beside.get(tick, ()) if other != run_id)
        if left:
            self.beside[tick] = left
        else:
            self.beside.pop(tick, None)

    def runs_of(self, project: str, job: str, tick_ms: int) -> tuple[str, ...]:
        """Return the ids of all runs that stand for a tick, with finished ones."""
        scheduled = self._rows.ticks.get(tick_key(project, job, tick_ms, Origin.SCHEDULE))
        beside = self.beside.get((project, job, tick_ms), ())
        return beside if scheduled is None else (scheduled, *beside)

    def waiters(self, run: Run) -> list[str]:
        """Return the runs that wait for this run or its tick, in the same order on every replica."""
        found = {run_id for run_id, _number in self.of_runs.get(run.id, ())}
        if run.origin in TICK_ORIGINS:
            found.update(self.waiters_within((run.project, run.job), run.scheduled_at_ms - 1, run.scheduled_at_ms))
        return sorted(found)

    def waiters_within(self, job: JobKey, after_ms: int, through_ms: int) -> list[str]:
        """Return the runs that wait for a tick of a job after one time and up to another, in order."""
        self.touched.add(job)
        later = [(key[0], ticks) for key, ticks in self.of_jobs.get(job, {}).items() if ticks[-1] > after_ms]
        return sorted({run_id for run_id, ticks in later if ticks[bisect_right(ticks, after_ms)] <= through_ms})

    def waiters_of_jobs(self, jobs: Iterable[JobKey]) -> list[str]:
        """Return the runs that wait for ticks of these jobs, in the same order on every replica."""
        jobs = set(jobs)
        self.touched |= jobs
        return sorted({run_id for job in jobs for run_id, _number in self.of_jobs.get(job, ())})

    def polls_due(
        self,
        now_ms: int,
        count: int,
        busy: Collection[GateKey] = (),
        is_slow: Callable[[GateKey], bool] = _never,
        *,
        slow_too: bool = True,
    ) -> list[Poll]:
        """Return the HTTP gates whose next request is due, at most `count` of each kind, the longest overdue first.

        Args:
            busy: gates to skip.
            is_slow: whether a gate may take long. Such a gate is moved aside.
            slow_too: also return the gates that were moved aside. Without it thousands of slow gates cost nothing.
        """
        found = self._due(self._polls, now_ms, count, busy, is_slow)
        return found + (self._due(self._aside, now_ms, count, busy, _never) if slow_too else [])

    def _due(
        self, polls: list[Poll], now_ms: int, count: int, busy: Collection[GateKey], is_slow: Callable[[GateKey], bool]
    ) -> list[Poll]:
        found: list[Poll] = []
        seen: set[Poll] = set()
        while polls and polls[0][0] <= now_ms and len(found) < count:
            poll = heapq.heappop(polls)
            if poll in seen or not self._meaningful(poll):
                continue
            if is_slow(poll[1:]):
                heapq.heappush(self._aside, poll)
                continue
            seen.add(poll)
            if poll[1:] not in busy:
                found.append(poll)
        for poll in seen:
            heapq.heappush(polls, poll)
        return found

    def next_poll_ms(self, busy: Collection[GateKey] = (), *, slow_too: bool = True) -> int | None:
        """Return when the next request is due, or None if no HTTP gate waits. Arguments: see `polls_due`."""
        found = [self._next_ms(polls, busy) for polls in (self._polls, self._aside)[: 1 + slow_too]]
        return min((next_ms for next_ms in found if next_ms is not None), default=None)

    def _next_ms(self, polls: list[Poll], busy: Collection[GateKey]) -> int | None:
        skipped = []
        while polls and (polls[0][1:] in busy or not self._meaningful(polls[0])):
            poll = heapq.heappop(polls)
            if self._meaningful(poll):
                skipped.append(poll)
        next_ms = polls[0][0] if polls else None
        for poll in skipped:
            heapq.heappush(polls, poll)
        return next_ms

    def _meaningful(self, poll: Poll) -> bool:
        next_ms, run_id, number = poll
        run = self._rows.runs.get(run_id)
        if run is None or run.behind or number >= len(run.gates):
            return False
        gate = run.gates[number]
        return gate.waits and gate.plan.kind is GateKind.HTTP and gate.next_ms == next_ms
