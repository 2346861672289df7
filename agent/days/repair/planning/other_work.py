"""The runs, replays and schedules outside a plan that will give a tick its result."""

from __future__ import annotations

from collections.abc import Iterator

from agent.days.problems.tick_ranges import one_tick
from agent.days.repair.planning.plan import PlannedTick
from agent.days.repair.planning.planning import Candidate, Planning
from agent.lineage.job_keys import path_in, replays_of
from agent.lineage.times import Tick
from agent.runtable.rows.gate_rows import GateKind, GatePlan, WhenDisabled
from agent.runtable.rows.model import Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.runtable.runs.lifecycle import has_failed
from agent.runtable.runs.tick_waits import is_to_come
from agent.runtable.ticks.awaited_ticks import NoRun, no_run
from agent.runtable.ticks.replay_ticks import claimants, is_ahead
from agent.runtable.ticks.tick_record import state_of
from agent.service.schedules.undecided_ticks import UNINTENDED, stopped


class OtherWork:
    """Answers which ticks get a result without the repair."""

    def __init__(self, planning: Planning) -> None:
        self._finder = planning.finder
        self._table = planning.table
        self._plan = planning.plan

    def may_succeed(self, tick: Tick) -> bool:
        """Return whether a tick will get a run, from the repair or from other work that is not blocked."""
        planned = self._plan.find(*tick)
        if planned is not None:
            return planned.gets_result
        return self.will_run(tick)

    def will_run(self, tick: Tick) -> bool:
        """Return whether a tick is left to a run, a replay or a schedule that is not blocked."""
        planned = self._plan.find(*tick)
        if planned is not None:
            return planned.gets_result and not planned.runs  # the plan has left it to other work
        state = state_of(self._table, *tick)
        with_state = one_tick(tick.path, tick.tick_ms, state)
        if state in UNDER_WAY and not self._finder.traced_tick(with_state).is_blocked:
            return True
        replays = [replay for replay, _position in claimants(self._table, *tick)]
        if replays:  # these replays or repairs have yet to come to it
            return any(not self._stands_still(replay) for replay in replays)
        is_scheduled = is_to_come(self._table, *tick)
        # A schedule that is behind will reach it, unless its catch-up is blocked or the tick is open.
        return is_scheduled and not self._finder.is_blocked_by(run=None, ticks=with_state)

    def replays_with(self, case: Candidate) -> Iterator[Replay]:
        """Yield the unfinished replays and repairs that may still start a tick, or that have made its present run."""
        tick = case.tick
        for replay, position in replays_of(self._table, tick.key):
            has_tick = replay.plan.jobs[position].has(tick.tick_ms)
            if has_tick and is_ahead(replay, (position, tick.tick_ms)):  # the replay has not come to it yet
                yield replay
        run = case.unfinished_run
        maker = None if run is None else self._table.rows.replays.get(run.replay)
        if maker is not None and not maker.final:
            yield maker

    def is_stuck(self, case: Candidate, *, lacks_input: bool) -> bool:
        """Return whether the other work that has a tick cannot succeed: it has failed, or it waits in vain.

        lacks_input: the tick needs an upstream tick that nothing runs.
        """
        run = case.unfinished_run
        if run is not None and not run.only_waits:  # its run is at work
            return has_failed(run)
        if lacks_input:
            return True
        if run is None:  # a replay may have yet to start it
            return any(self._stands_still(replay) for replay in self.replays_with(case))
        gets_input = any(upstream.gets_result for upstream in case.tick.inputs)
        return not gets_input and self._waits_for_open_tick(run)

    def is_left_to_schedule(self, tick: PlannedTick) -> bool:
        """Return whether a tick has had no run, and its schedule still means to start it.

        That is not so if the schedule has stopped by accident, or has missed the tick when its timetable changed.
        """
        if tick.state is TickState.FOLLOWING:  # with `schedule.after`: the followed tick is unfinished
            return True
        if tick.state is TickState.DUE:  # the followed tick has succeeded
            return stopped(self._table.rows.schedules[tick.path]) not in UNINTENDED
        if tick.state is TickState.NONE:  # nothing is recorded, so ask why a run that awaited it would find no run
            gate = GatePlan(GateKind.TICKS, *tick.key, disabled=WhenDisabled.WAIT)
            return no_run(self._table, gate, tick.tick_ms) is not NoRun.MISSED
        return False

    def _stands_still(self, replay: Replay) -> bool:
        """Return whether a plain replay is stuck: it may start no further run, and none of its runs can begin."""
        replaying = self._table.replaying
        if replay.plan.repair is not None:  # a repair gives up its blocked ticks by itself
            return False
        if replay.id in replaying.ready:  # it has room for another run
            return False
        runs = (self._table.rows.runs[run_id] for run_id in replaying.runs(replay.id))
        return not any(self._may_begin(run) for run in runs)

    def _may_begin(self, run: Run) -> bool:
        """Return whether an unfinished run will get its inputs. If the plan has its tick, that is decided already."""
        planned = self._plan.find(run.project, run.job, run.scheduled_at_ms)
        if planned is not None:
            return planned.gets_result
        return not self._waits_for_open_tick(run)

    def _waits_for_open_tick(self, run: Run) -> bool:
        """Return whether a run waits for a tick that `prime problems` lists as missing."""
        tick = one_tick(path_in(run), run.scheduled_at_ms, TickState.RUNNING)
        return self._finder.traced_tick(tick).is_blocked
