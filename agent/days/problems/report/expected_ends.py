"""When a tick will probably end: after the last of what it waits for, and then its job's usual duration."""

from __future__ import annotations

import asyncio
import math
import statistics
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from agent.days.problems.census.waits import ended_without_success
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.lineage.job_keys import applied_job, job_of, path_in
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import InstanceKind, Run
from agent.runtable.rows.tick_rows import TickState
from agent.service.context import Context
from agent.util.clock import loop_time
from agent.util.pacing import Steps

RUNS_MIN: Final = 3  # successful runs that make a usual duration
RUNS_MAX: Final = 10
KEPT_S: Final = 300.0  # for how long a usual duration is used again
JOBS_MAX: Final = 100_000  # durations in memory (P12)
BATCH: Final = 250  # jobs in one read of the history
OVERRUN_MS: Final = 60_000  # a run that takes this much longer than twice the usual time has no expected end


class End(NamedTuple):
    """An expected end. if_repaired: it needs a repair, and assumes that this starts now."""

    at_ms: int
    if_repaired: bool


class UsualDurations:
    """The median duration of the newest successful runs of each job."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._known: dict[str, tuple[float, int]] = {}  # until when, milliseconds

    async def of(self, paths: Iterable[str]) -> dict[str, int]:
        """Return the usual durations of some jobs in milliseconds, without jobs that have too little history.

        That is the median of a job's newest successful runs. It is cached for KEPT_S.
        """
        now_s = loop_time()
        usual = {}
        unknown = []
        for path in dict.fromkeys(paths):
            valid_until_s, usual_ms = self._known.get(path, (0.0, 0))
            if valid_until_s > now_s:
                usual[path] = usual_ms
            else:
                unknown.append(path)
        if len(self._known) + len(unknown) > JOBS_MAX:
            self._known.clear()

        history = self._context.replica.history
        for start in range(0, len(unknown), BATCH):
            batch = unknown[start : start + BATCH]
            of_batch = await asyncio.to_thread(history.durations, list(map(job_of, batch)), RUNS_MAX)
            for path, durations in zip(batch, of_batch, strict=True):
                if len(durations) >= RUNS_MIN:
                    usual[path] = round(statistics.median(durations))
                    self._known[path] = (now_s + KEPT_S, usual[path])
        return usual


class ExpectedEnds:
    """The expected ends in a graph. None = unknown. Free slots are assumed."""

    def __init__(self, graph: WaitGraph, usual: Mapping[str, int]) -> None:
        """Create an empty set of estimates. usual: the durations of the jobs."""
        self._graph = graph
        self._usual = usual
        self._now_ms = graph.finder.now_ms
        self.of_node: dict[int, End | None] = {}

    def compute(self, numbers: Iterable[int]) -> Steps[None]:
        """Add the ends of some nodes to `of_node`, each after those of the nodes that it waits for."""
        stack = list(numbers)
        entered = set[int]()
        while stack:
            number = stack[-1]
            if number not in entered:  # at the first visit, put the nodes above it on the stack
                entered.add(number)
                stack += [other for other in self._graph.awaited(number) if other not in entered]
            else:
                stack.pop()  # at the second visit, their ends are known
                if number not in self.of_node:
                    self.of_node[number] = self._estimate(number)
            yield

    def of_run(self, run: Run, above: Iterable[End | None]) -> End | None:
        """Return the expected end of an unfinished run. `above` has the ends of what it waits for.

        A run that began at 02:00 and usually takes ten minutes ends at 02:10. After 02:21 its end is unknown.
        """
        path = path_in(run)
        usual_ms = self._usual.get(path)
        # The job has too little history, or an address, a sensor or a person decides.
        if usual_ms is None or run.batch or _depends_on_outside(run):
            return None
        if run.started_at_ms is None or not run.begun:  # it still waits
            return self.after(path, self._now_ms, above)
        elapsed_ms = self._now_ms - run.started_at_ms
        if elapsed_ms > 2 * usual_ms + OVERRUN_MS:
            return None
        end_ms = max(self._now_ms, run.started_at_ms + usual_ms)
        return End(end_ms, if_repaired=False)

    def after(self, path: str, tick_ms: int, above: Iterable[End | None], runs: int = 1) -> End | None:
        """Return the expected end of work of a job that has not started.

        Args:
            tick_ms: it starts no earlier than this.
            above: the ends of what it waits for. If one is unknown, so is the result.
            runs: how many runs follow each other.
        """
        if path not in self._usual:  # the job has too little history for a usual duration
            return None
        start_ms = max(self._now_ms, tick_ms)
        if_repaired = False
        for end in above:
            if end is None:
                return None
            start_ms = max(start_ms, end.at_ms)
            if_repaired |= end.if_repaired  # whether the estimate assumes a repair that starts now
        return End(start_ms + runs * self._usual[path], if_repaired)

    def _estimate(self, number: int) -> End | None:
        """Return the expected end of a node, from the ends above it. Failed ticks are assumed to be repaired now.

        Three failed days of a job that takes ten minutes, and runs one day at a time, end 30 minutes after their
        inputs. The result is None if nothing will start the ticks, or if a duration is unknown.
        """
        finder = self._graph.finder
        ticks = self._graph.nodes[number].ticks
        above = [self.of_node.get(other) for other in self._graph.awaited(number)]
        run = finder.run_of(ticks)
        if run is not None:  # the tick has an unfinished run
            return self.of_run(run, above)

        schedule = finder.table.rows.schedules.get(ticks.path)
        if schedule is None or applied_job(finder.table, ticks.key) is None:
            return None
        if ticks.state is TickState.NONE and not schedule.runs:  # this cluster does not start it
            return None
        needs_repair = ended_without_success(ticks)
        if needs_repair and finder.records.is_superseded(ticks.path, ticks.last_ms):  # no repair starts it
            return None

        at_once = schedule.terms.at_once or ticks.count  # 0 = all may run at once
        if schedule.terms.depends_on_past:
            at_once = 1
        successive_runs = math.ceil(ticks.count / at_once)
        end = self.after(ticks.path, ticks.last_ms, above, runs=successive_runs)
        if end is not None and needs_repair:
            return End(end.at_ms, if_repaired=True)
        return end


def _depends_on_outside(run: Run) -> bool:
    """Return whether an address, a sensor or a person decides how long a run takes."""
    if any(gate.waits and gate.plan.kind is GateKind.HTTP for gate in run.gates):
        return True
    for instance in run.instances:
        if instance.plan.sensor is not None and not instance.final:
            return True
        if instance.plan.kind is InstanceKind.APPROVAL or instance.question:
            return True  # also after the decision, because earlier durations include the time that a person took
    return False
