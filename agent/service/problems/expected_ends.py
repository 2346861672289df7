"""When a tick will probably end: after the last of what it waits for, and then its job's usual duration."""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import InstanceKind, Run
from agent.runtable.rows.tick_rows import TickState
from agent.service.context import Context
from agent.service.problems.tick_ranges import UNFINISHED, job_of
from agent.service.problems.wait_graph import WaitGraph
from agent.service.problems.waits import is_stuck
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

    async def of(self, keys: Iterable[str]) -> dict[str, int]:
        """Return the durations by `project/job`, without jobs that have too little history."""
        replica = self._context.replica
        now_s = loop_time()
        known = {key: self._known.get(key, (0.0, 0)) for key in keys}
        found = {key: usual_ms for key, (until_s, usual_ms) in known.items() if until_s > now_s}
        missing = [key for key in known if key not in found]
        if len(self._known) + len(missing) > JOBS_MAX:
            self._known.clear()
        for at in range(0, len(missing), BATCH):
            batch = missing[at : at + BATCH]
            durations = await asyncio.to_thread(replica.history.durations, list(map(job_of, batch)), RUNS_MAX)
            for key, took in zip(batch, durations, strict=True):
                if len(took) >= RUNS_MIN:
                    found[key] = round(statistics.median(took))
                    self._known[key] = now_s + KEPT_S, found[key]
        return found


class ExpectedEnds:
    """The expected ends in a graph. None = unknown. Free slots are assumed."""

    def __init__(self, graph: WaitGraph, usual: Mapping[str, int]) -> None:
        """Create an empty set of estimates. usual: the durations of the jobs."""
        self._graph = graph
        self._usual = usual
        self._now_ms = graph.finder.now_ms
        self.of_node: dict[int, End | None] = {}

    def compute(self, numbers: Iterable[int]) -> Steps[None]:
        """Add some nodes to `of_node`, with all that they wait for."""
        path = list(numbers)
        seen = set[int]()
        while path:
            number = path[-1]
            if number not in seen:
                seen.add(number)
                path += (other for other in self._graph.awaited(number) if other not in seen)
            elif path.pop() not in self.of_node:
                self.of_node[number] = self._of_ticks(number)
            yield

    def of_run(self, run: Run, above: Iterable[End | None]) -> End | None:
        """Return the end of an unfinished run. above: the ends of what it waits for."""
        key = f"{run.project}/{run.job}"
        sensors = [one for one in run.instances if one.plan.sensor is not None]
        outside = any(gate.waits and gate.plan.kind is GateKind.HTTP for gate in run.gates)
        if outside or not all(sensor.final for sensor in sensors) or key not in self._usual:
            return None
        if any(one.plan.kind is InstanceKind.APPROVAL or one.question for one in run.instances):
            return None  # earlier durations include the time that a person took
        if run.started_at_ms is None or not run.begun:
            return self.after(key, self._now_ms, above)
        began_ms = run.started_at_ms
        if self._now_ms - began_ms > 2 * self._usual[key] + OVERRUN_MS:
            return None
        return End(max(self._now_ms, began_ms + self._usual[key]), if_repaired=False)

    def after(self, key: str, tick_ms: int, above: Iterable[End | None], runs: int = 1) -> End | None:
        """Return the end of runs of a job that start one after the other, after a tick and after other ends."""
        ends = list(above)
        known = [end for end in ends if end is not None]
        if len(known) < len(ends) or key not in self._usual:
            return None
        start_ms = max(self._now_ms, tick_ms, *(end.at_ms for end in known))
        return End(start_ms + runs * self._usual[key], any(end.if_repaired for end in known))

    def _of_ticks(self, number: int) -> End | None:
        finder = self._graph.finder
        ticks = self._graph.nodes[number].ticks
        above = [self.of_node.get(other) for other in self._graph.awaited(number)]
        run = finder.tick(ticks).run if ticks.state in UNFINISHED else None
        if run is not None:
            return self.of_run(run, above)
        row = finder.table.rows.schedules.get(ticks.key)
        if row is None or (ticks.state is TickState.NONE and not row.runs):  # this cluster does not start it
            return None
        if is_stuck(ticks) and finder.is_superseded(ticks.key, ticks.last_ms):  # nor does a repair
            return None
        at_once = 1 if row.terms.depends_on_past else row.terms.at_once or ticks.count
        end = self.after(ticks.key, ticks.last_ms, above, -(-ticks.count // at_once))
        return End(end.at_ms, if_repaired=True) if end is not None and is_stuck(ticks) else end
