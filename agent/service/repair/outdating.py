"""The ticks that a plan outdates, by the rules with which `service/stale/examination.py` will find them.

A tick with data becomes stale if the data of an awaited tick changes, or if that tick becomes stale. So staleness also
spreads from the ticks that a plan leaves out. The planner judges every tick that it reaches.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import NEVER, InstanceKind, Run, RunState
from agent.runtable.rows.tick_rows import FOR_EVER, MISSED, UNDER_WAY, WITHOUT_RUN, WROTE, TickRecord, TickState
from agent.runtable.runs.past import is_needed, tick_before
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.runtable.ticks.tick_data import awaited, is_stale
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.repair.other_work import may_be_ahead, replays_with
from agent.service.repair.plan import COMING, LeftOut, PlannedTick, RepairPlan, stretches
from agent.service.stale.changes import can_be_stale, changed_at, has_data
from agent.service.submit.gates import Upstreams


class Outdating:
    """The forecast for one plan. It grows with the plan.

    Attributes:
        writing: for jobs with `depends_on_past`, the last tick so far whose task the plan runs.
        first: for the same jobs, the first tick that outdates the later ones.
    """

    def __init__(self, finder: OpenTickFinder, plan: RepairPlan) -> None:
        self._finder, self._table, self._plan = finder, finder.table, plan
        self.writing: dict[JobKey, int] = {}
        self.first: dict[JobKey, PlannedTick] = {}
        self._tainted: dict[JobKey, int] = {}  # for the same jobs, the first left-out tick that leaves the rest stale
        self._last: dict[JobKey, PlannedTick] = {}  # for the same jobs, the last tick so far that any work writes

    # -- the ticks that it reaches -------------------------------------------------------------------------------------

    def below(self, key: JobKey, upstreams: Upstreams, above: Sequence[PlannedTick]) -> Iterator[tuple[int, TickState]]:
        """Yield the ticks of a job that have data and may await these. above: of one job, oldest first."""
        done_ms = NEVER
        for first_ms, last_ms in stretches(self._finder.timelines.of("/".join(above[0].key)), above) if above else ():
            hull = upstreams.awaiting(above[0].key, first_ms - 1, last_ms, self._finder.now_ms)
            if hull is not None:
                yield from self.with_data(key, max(hull[0] - 1, done_ms), hull[1])
                done_ms = max(done_ms, hull[1])

    def with_data(self, key: JobKey, after_ms: int, through_ms: int = FOR_EVER) -> Iterator[tuple[int, TickState]]:
        """Yield the ticks of a span that can become stale, with their states in a plan."""
        text = "/".join(key)
        for span in self._table.rows.records[text].states.within(after_ms, through_ms):
            state = TickState.STALE if span.state is TickState.SUCCESS else span.state
            ticks = self._finder.timelines.of(text).within(*span[:2]) if span.state in ENDED_AS else ()
            yield from ((at, state) for at in ticks if self._has_data(key, at, state))

    def _has_data(self, key: JobKey, tick_ms: int, state: TickState) -> bool:
        recorded = TickState.SUCCESS if state is TickState.STALE else state
        return can_be_stale(self._table, "/".join(key), recorded) and has_data(self._table, key, tick_ms, recorded)

    def cause(self, tick: PlannedTick, above: Iterable[PlannedTick]) -> PlannedTick | None:
        """Return a tick that outdates this one without a run of the plan, or an earlier one of its job; else None."""
        if not self._has_data(tick.key, tick.tick_ms, tick.state):
            return None
        first = self.first.get(tick.key)
        earlier = first if first is not None and first.tick_ms < tick.tick_ms else None
        return next((each for each in above if each.outdates), earlier)

    @staticmethod
    def will_read_stale(tick: PlannedTick, above: Iterable[PlannedTick]) -> bool:
        """Return whether a tick has a run or is about to get one, and awaits a tick that will be stale."""
        return tick.unfinished and any(each.ends_stale for each in above)

    # -- the ticks of the plan -----------------------------------------------------------------------------------------

    def will_write(self, tick: PlannedTick) -> None:
        """Note that the task of a tick runs, which outdates the later ticks of a job with `depends_on_past`."""
        if is_needed(self._table, "/".join(tick.key)):
            self.writing[tick.key], self._last[tick.key] = tick.tick_ms, tick
            self.first.setdefault(tick.key, tick)

    def leaves(self, tick: PlannedTick, run: Run | None, inputs: Sequence[GatePlan], *, reached: bool) -> None:
        """Record whether a left-out tick ends stale, and outdates others. reached: an input changes or goes stale."""
        follows = tick.moves and tick.state in WITHOUT_RUN  # `schedule.after` may give it a run
        stopped = tick.blocked or tick.ends_run or tick.withheld
        above = [found for each in awaited(inputs) if (found := self._plan.find(*each)) is not None]
        moved = any(each.moves or each.outdates or each.left is None for each in above)  # a skip there can end its wait
        freeable = tick.doubtful or ((tick.unfinished or follows) and moved and not tick.withheld)
        may_run = not stopped or (freeable and not tick.ends_run)
        writes = tick.left is LeftOut.IN_REPAIR or tick.unfinished or ((tick.released or follows) and may_run)
        if tick.left is LeftOut.IN_REPAIR:
            tick.outdates = True
            too_early = any(may_be_ahead(self._table, tick, run, each) for each in self._unawaited(tick, run, inputs))
            too_early = too_early or any(each.left is None for each in above)  # no replay waits for a later repair
            too_early = too_early or self._has_old_input(run, inputs)
            keeps = stopped and tick.state is TickState.STALE  # its old data
            stays = keeps and (reached or is_stale(self._table, *tick.key, tick.tick_ms))
            tick.ends_stale = stays or too_early or any(self.stale_inputs(inputs))
        elif writes:
            too_early = stopped or self.reads_early(tick, run, inputs)  # a skip can let it begin at any time
            tick.outdates = may_run or (run is not None and run.changes_data)  # as after a mark of its task
            tick.ends_stale = may_run and (too_early or any(self.stale_inputs(inputs)))
        else:
            tick.outdates = reached and self._has_data(tick.key, tick.tick_ms, tick.state)
            stored = not self._finder.is_superseded("/".join(tick.key), tick.tick_ms)
            tick.ends_stale = stored and (tick.outdates or tick.state is TickState.STALE)
        if tick.outdates and is_needed(self._table, "/".join(tick.key)):
            self._changes_past(tick, run, inputs, writes=writes)

    def passes_on(self, tick: PlannedTick, above: Sequence[PlannedTick]) -> None:
        """Record what a replaced tick does to those below. They wait for its inputs to run, not to become stale.

        If other work has the tick, this repair cannot withhold it. Those below then wait only for that work.
        """
        self.leaves(tick, None, (), reached=True)
        replays = replays_with(self._table, *tick.key, tick.tick_ms)
        tick.moves = any(each.plan.repair is None for each in replays)
        tick.outdates |= tick.moves
        tick.ends_stale, own = False, {replay.parts for replay in replays}
        for each in (each for each in above if each.outdates or each.left is None):
            theirs = {replay.parts for replay in replays_with(self._table, *each.key, each.tick_ms)}
            tick.ends_stale |= each.ends_stale or (bool(own) and own != theirs)

    def reads_early(self, tick: PlannedTick, run: Run | None, inputs: Sequence[GatePlan]) -> bool:
        """Return whether the unfinished run of a tick, or the next one, may begin before an input has changed."""
        return self._has_old_input(run, inputs) or bool(self._unawaited(tick, run, inputs))

    def _has_old_input(self, run: Run | None, inputs: Sequence[GatePlan]) -> bool:
        """Return whether an input of an unfinished run has changed since its work began, or a mark left it stale."""
        if run is None or run.final:
            return False
        read = [each.read_index for each in run.instances if each.read_index]
        if not read and _has_result(run):
            return self._is_flagged(run.project, run.job, run.scheduled_at_ms)
        changes = (changed_at(self._table, (gate.project, gate.job), gate.ticks_ms) for gate in inputs)
        return bool(read) and max(changes, default=0) > min(read)

    def _unawaited(self, tick: PlannedTick, run: Run | None, inputs: Sequence[GatePlan]) -> list[tuple[str, str, int]]:
        """Return the inputs of a tick that change, and for which no gate of its run waits."""
        shut = inputs
        if run is not None and not run.final:
            own = [gate for gate in inputs if (gate.project, gate.job) == tick.key and run.behind]
            shut = [*own, *(gate.plan for gate in run.gates if gate.waits)] if run.only_waits else ()
            shut = () if _has_result(run) else shut
        held = {above for gate in shut for above in awaited([gate]) if self._holds(tick, gate, *above)}
        return [above for above in awaited(inputs) if self.changes(*above) and above not in held]

    def changes(self, project: str, job: str, tick_ms: int) -> bool:
        """Return whether the plan runs a tick, or expects it to change or to become stale."""
        planned = self._plan.find(project, job, tick_ms)
        return planned is not None and (planned.left is None or planned.outdates)

    def _holds(self, tick: PlannedTick, gate: GatePlan, project: str, job: str, tick_ms: int) -> bool:
        """Return whether a gate must wait for the new result of this tick, even if its other ticks succeed."""
        state = state_of(self._table, project, job, tick_ms)
        out_of_turn = tick.state is TickState.RUNNING or tick.left is LeftOut.IN_REPAIR  # a catch-up leaves no gaps
        is_gap = state in MISSED or (state is TickState.NONE and out_of_turn)
        passed_over = tick.key == (project, job) and (is_gap or self._is_behind_skip(tick, tick_ms))
        if passed_over or state in WROTE or not self.changes(project, job, tick_ms):
            return False
        if self._may_be_stood_for(f"{project}/{job}", tick_ms):
            return False
        states = awaited_tick_states(self._table, replace(gate, ticks_ms=(tick_ms,)))
        return decide(gate.rule, [*states, RunState.SUCCESS]) in {Decision.WAIT, Decision.UPSTREAM_FAILED}

    def _may_be_stood_for(self, key: str, tick_ms: int) -> bool:
        """Return whether a later tick is due whose success would meet a dependency on this one (`needs_ticks`)."""
        supersedes = self._table.rows.schedules[key].terms.supersedes
        return supersedes and (self._finder.timelines.of(key).next_ms(tick_ms) or FOR_EVER) <= self._finder.now_ms

    def _is_behind_skip(self, tick: PlannedTick, earlier_ms: int) -> bool:
        """Return whether `depends_on_past` lets a tick begin because one after this earlier tick was skipped."""
        previous_ms = self._finder.timelines.of("/".join(tick.key)).previous_ms(tick.tick_ms)
        before = tick_before(self._table, *tick.key, tick.tick_ms, previous_ms)
        return before is not None and before.done and before.tick_ms > earlier_ms

    def stale_inputs(self, inputs: Sequence[GatePlan]) -> Iterator[tuple[str, str, int]]:
        """Yield the awaited ticks that will be stale after the repair."""
        return (each for each in awaited(inputs) if self._ends_stale(*each))

    def _is_flagged(self, project: str, job: str, tick_ms: int) -> bool:
        return self._table.rows.records.get(f"{project}/{job}", TickRecord()).stale.at(tick_ms) is not TickState.NONE

    def _ends_stale(self, project: str, job: str, tick_ms: int) -> bool:
        planned, flagged = self._plan.find(project, job, tick_ms), self._is_flagged(project, job, tick_ms)
        if flagged and planned is not None and planned.left is not None and planned.blocked:
            return True  # only a task that runs ends its staleness
        if planned is not None and (planned.ends_stale or planned.left in COMING):
            return planned.ends_stale
        return flagged and state_of(self._table, project, job, tick_ms) not in UNDER_WAY

    # -- jobs with `depends_on_past` -----------------------------------------------------------------------------------

    def enter(self, tick: PlannedTick, own: Sequence[GatePlan]) -> tuple[GatePlan, ...]:
        """Begin to judge a tick. Return the earlier one of its job that may leave it stale, as a dependency.

        own: the past on which it builds. A repair waits for no other work before that, so such work counts as stale.
        """
        last = self._bypassed(tick, own)
        if last is not None and last.left is not None and not replays_with(self._table, *tick.key, tick.tick_ms):
            last.ends_stale = True
            self._tainted.setdefault(tick.key, last.tick_ms)
        first_ms = self._tainted.get(tick.key, tick.tick_ms)
        return (GatePlan(GateKind.TICKS, *tick.key, ticks_ms=(first_ms,)),) if first_ms < tick.tick_ms else ()

    def _changes_past(self, tick: PlannedTick, run: Run | None, inputs: Sequence[GatePlan], *, writes: bool) -> None:
        """Note a left-out tick that outdates the later ones. writes: it gets a run; else it only becomes stale."""
        self.first.setdefault(tick.key, tick)
        if writes:
            if (last := self._bypassed(tick, inputs)) is not None:
                replayed = last.left is not None and tick.left is LeftOut.IN_REPAIR
                tick.ends_stale |= not replayed or may_be_ahead(self._table, tick, run, (*last.key, last.tick_ms))
            self._last[tick.key] = tick
        if tick.ends_stale:
            self._tainted.setdefault(tick.key, tick.tick_ms)

    def _bypassed(self, tick: PlannedTick, inputs: Sequence[GatePlan]) -> PlannedTick | None:
        """Return the last earlier tick of the job that is written, if this one would not wait for it.

        A change outdates all later ticks, but a run waits only for the one before, which may have been skipped.
        """
        last = self._last.get(tick.key)
        if last is None or (*last.key, last.tick_ms) in awaited(inputs):
            return None
        in_line = tick.state is TickState.NONE and last.unfinished and tick.left is not LeftOut.IN_REPAIR
        return None if in_line else last  # a catch-up keeps its order


def _has_result(run: Run) -> bool:
    """Return whether the task of an unfinished run has ended, as by a mark. It reads nothing when its gates open."""
    return all(each.final for each in run.instances if each.plan.kind is InstanceKind.TASK)
