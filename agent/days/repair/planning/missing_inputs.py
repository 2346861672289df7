"""The inputs of a tick that stay missing or stale, even if all planned and unfinished work succeeds."""

from __future__ import annotations

from msgspec.structs import replace

from agent.days.repair.planning.other_work import OtherWork
from agent.days.repair.planning.plan import PlannedTick
from agent.days.repair.planning.planning import Candidate, Planning
from agent.jobspec.timeline import Timeline
from agent.lineage.builds import lacks_build, newest_tick
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import NEVER, RunState
from agent.runtable.runs import past
from agent.runtable.runs.gates import skipping_gate
from agent.runtable.runs.tick_waits import missing_past
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.ticks.awaited_ticks import awaited_tick_states, supersedes
from agent.runtable.ticks.tick_data import is_stale


class MissingInputs:
    """Examines the inputs of the ticks of one plan."""

    def __init__(self, planning: Planning, other_work: OtherWork) -> None:
        self._planning = planning
        self._table = planning.table
        self._plan = planning.plan
        self._other_work = other_work

    def first_missing(self, case: Candidate) -> Tick | None:
        """Return a tick that a new run would wait for in vain, or None if the run could begin.

        That is an upstream tick, else a build that must run first, else the job's previous tick with `depends_on_past`.
        """
        for gate in case.upstream.needs:
            missing = self._missing_at_gate(gate)
            if missing is not None:
                return missing
        return self._missing_build(case) or self._missing_past(case.tick)

    def gate_that_skips(self, case: Candidate) -> GatePlan | None:
        """Return a gate that would skip a new run, even if all planned and unfinished work succeeds."""
        return skipping_gate(case.upstream.gates, self._expected_states)

    def first_stale(self, case: Candidate) -> Tick | None:
        """Return an input of a tick that will still be stale after the repair, or None."""
        for upstream in case.inputs:
            if self._stays_stale(upstream):
                return upstream
        return None

    def _stays_stale(self, tick: Tick) -> bool:
        """Return whether a tick is stale after the repair and all other work have ended."""
        planned = self._plan.find(*tick)
        if planned is not None:
            if planned.ends_stale:
                return True
            if planned.gets_result:
                return False
        return is_stale(self._table, *tick) and not self._other_work.will_run(tick)

    def _missing_at_gate(self, gate: GatePlan) -> Tick | None:
        """Return an awaited tick that keeps a gate shut, or None."""
        if decide(gate.rule, self._expected_states(gate)) in {Decision.RUN, Decision.SKIPPED}:
            return None  # the gate would open, or skip the run
        return self.tick_to_blame(gate)

    def _expected_states(self, gate: GatePlan) -> list[str]:
        """Return the states of a gate's ticks. Those that will run count as successes."""
        unchanged = self._ticks_without_new_result(gate)
        states = awaited_tick_states(self._table, replace(gate, ticks_ms=unchanged))
        if len(unchanged) < len(gate.ticks_ms):
            states.append(RunState.SUCCESS)
        return states

    def tick_to_blame(self, gate: GatePlan) -> Tick:
        """Return the awaited tick that best explains why a gate does not open. The gate must have ticks."""
        for tick_ms in self._ticks_without_new_result(gate):
            of_tick = awaited_tick_states(self._table, replace(gate, ticks_ms=(tick_ms,)))
            if any(state is not RunState.SUCCESS for state in of_tick):
                return Tick(gate.project, gate.job, tick_ms)
        return Tick(gate.project, gate.job, gate.ticks_ms[0])  # it is omitted, or the rule asks for a failure

    def _ticks_without_new_result(self, gate: GatePlan) -> tuple[int, ...]:
        """Return the awaited ticks of a gate that nothing will run, and that no later run will stand for."""
        superseding_ms = self._superseding_ms(gate)
        return tuple(
            tick_ms
            for tick_ms in gate.ticks_ms
            if tick_ms >= superseding_ms and not self._other_work.may_succeed(Tick(gate.project, gate.job, tick_ms))
        )

    def _superseding_ms(self, gate: GatePlan) -> int:
        """Return the planned tick of the awaited job whose success will count for all earlier ones; else NEVER.

        With `needs_ticks: latest`, a run of March 5 also opens a gate that waits for March 3.
        """
        job = self._plan.jobs.get((gate.project, gate.job))
        if job is None:  # the plan does not have the awaited job
            return NEVER
        later_success_opens_gate = supersedes(self._table, gate)
        if not later_success_opens_gate:
            return NEVER
        for tick in reversed(job.ticks.values()):
            if tick.gets_result:  # the repair or other work runs it
                return tick.tick_ms
        return NEVER

    def _missing_build(self, case: Candidate) -> Tick | None:
        """Return the tick of a build that would have to run before a tick, and that nothing runs.

        If March 3 is loaded again, its report needs a build that begins after that load.
        """
        reader = case.upstream.reader
        running = {build.key for build in case.tick.builds}  # the builds that the plan runs first
        idle: list[Tick] = []
        for key, build in reader.builds_nearest_first:  # all builds above the tick
            if key in running:
                continue
            timeline = build.own.timeline
            due_ms = timeline.latest_ms(self._planning.finder.now_ms)
            if due_ms is not None and self._other_work.may_succeed(Tick(*key, due_ms)):
                running.add(key)
            else:
                idle.append(self._tick_to_name(key, timeline, due_ms))
        if not idle:
            return None
        # The jobs in which the plan first runs the task of an input, and not only its hooks.
        reloaded = {upstream.key for upstream in case.tick.inputs if upstream.writes}
        needs_idle_build = lacks_build(self._table, reader, case.tick.tick_ms, rebuilt=running, written=reloaded)
        if not needs_idle_build:  # their last runs have all data that this tick reads
            return None
        for tick in idle:  # prefer a build that the operator already sees in the plan or among the problems
            if self._plan.find(*tick) or is_stale(self._table, *tick):
                return tick
        return idle[0]

    def _tick_to_name(self, build: JobKey, timeline: Timeline, due_ms: int | None) -> Tick:
        """Return the tick by which a message names a build: its newest with data, else its last due or first one."""
        tick_ms = newest_tick(self._table, build, timeline) or due_ms
        if not tick_ms:
            tick_ms = timeline.next_ms(-1) or 0
        return Tick(*build, tick_ms)

    def _missing_past(self, tick: PlannedTick) -> Tick | None:
        """Return the earlier tick that a tick with `depends_on_past` waits for, if nothing runs that one."""
        if not past.job_depends_on_past(self._table, tick.path):
            return None
        previous_ms = self._planning.timeline(tick.key).previous_ms(tick.tick_ms)
        missing_ms = missing_past(self._table, *tick.key, tick.tick_ms, previous_ms)
        if missing_ms is None:
            return None
        previous = Tick(*tick.key, missing_ms)
        return None if self._other_work.may_succeed(previous) else previous
