"""Decides for each tick of a plan whether it runs. A repair must not damage data, nor start a run that cannot begin."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Final

from msgspec.structs import replace

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import NEVER, InstanceState, Run, RunState
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.runs.past import as_input, is_needed, tick_before
from agent.runtable.runs.repair_ticks import UNDER_WAY, WROTE, awaited, has_newer_data, holding_catch_up
from agent.runtable.runs.trigger_rules import Decision, decide
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import NoRun, awaited_tick_states
from agent.runtable.ticks.replay_ticks import claimants
from agent.runtable.ticks.tick_record import state_of
from agent.service.jobs.dependencies import relative_name
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.tick_ranges import one_tick
from agent.service.repair.inheritance import WHOLE, EarlierRuns, has_new_input, repeats_task
from agent.service.repair.outdating import Outdating
from agent.service.repair.plan import COMING, LeftOut, PlannedJob, PlannedTick, RepairAction, RepairPlan
from agent.service.repair.request import NamedTick, Selection
from agent.util.timestamps import timestamp

_ONLY_NAMED: Final = {
    TickState.CANCELLED: "it was cancelled, perhaps on purpose",
    TickState.CANCELLED_AFTER_TASK: "it was cancelled, perhaps on purpose",
    TickState.OVERLAP_CANCELLED: "a later run has cancelled it (behavior.overlap), perhaps halfway",
    TickState.RESTORED: "it may have run before the cluster was restored",
    TickState.LATE: "its job forbids a late start (behavior.start_within)",
    TickState.STARTED_LATE: "its job forbids a late start (behavior.start_within)",
    TickState.FAILED_ELSEWHERE: "another scheduler ran it, and may run it again",
    TickState.LOST: "its work was lost, and may have ended or may still run",
}
_WHY: Final = {
    TickState.RUNNING: "its run waits",
    TickState.STALE: "its input has changed, or runs again",
    TickState.MARKED_FAILED: "it was marked as failed",
    TickState.UPSTREAM_FAILED: "it could not start",
    **dict.fromkeys((TickState.FAILED, TickState.FAILED_AFTER_TASK), "it has failed"),
    **dict.fromkeys((TickState.SKIPPED, TickState.OVERLAP_SKIPPED), "it was skipped"),
    **dict.fromkeys(_ONLY_NAMED, "it is named"),
}

Reason = tuple[LeftOut, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """What a plan may do.

    Args:
        stale, older: as in `RepairRequest`.
        retried: a tick that a retry runs again. The plan then has the ticks below it, and ends no waiting run.
        failed: with `retried`, also ticks that have failed on their own. Otherwise only those that it has held up.
    """

    stale: bool = False
    older: bool = False
    retried: NamedTick | None = None
    failed: bool = True


def _withheld(table: Table, key: JobKey) -> dict[int, Replay]:
    """Return the ticks of a job that unfinished repairs keep from getting a run, each with its repair."""
    found = ((table.rows.replays[one], position) for one, position in table.replaying.of_jobs.get(key, {}).items())
    return {
        tick_ms: replay
        for replay, position in found
        for of, tick_ms in (replay.plan.repair.withheld if replay.plan.repair is not None else ())
        if of == position and state_of(table, *key, tick_ms) in WITHOUT_RUN
    }


class TickJudge:
    """Adds ticks to a plan. Each must come after those that it waits for.

    Attributes:
        open: by job, the ticks that the selection can mean.
        withheld: gives the ticks of a job that unfinished repairs keep from getting a run.
        outdating: what the ticks so far make stale.
    """

    def __init__(
        self, finder: OpenTickFinder, earlier: EarlierRuns, plan: RepairPlan, selection: Selection, rules: Rules
    ) -> None:
        self._finder, self._earlier, self._plan, self._selection, self._rules = finder, earlier, plan, selection, rules
        self._table = finder.table
        self.open: dict[JobKey, set[int]] = {}
        self.withheld = cache(partial(_withheld, finder.table))
        self.outdating = Outdating(finder, plan)

    async def add(self, job: PlannedJob, tick: PlannedTick, run: Run | None, gates: Sequence[GatePlan]) -> None:
        """Add a tick if it is selected, or below a tick of the plan. run: its present one."""
        assert job.prepared is not None
        above = [found for each in awaited(gates) if (found := self._plan.find(*each)) is not None]
        before, own = self._before(job, tick.tick_ms), self._own_input(tick)
        rewritten = any(self.outdating.writing.get(job.key) in gate.ticks_ms for gate in own)
        renewed, inputs = rewritten or any(each.left is None for each in above), (*gates, *own)
        waited = job.ticks.get(before[0]) if before is not None else None
        earlier = waited or next((job.ticks.get(gate.ticks_ms[0]) for gate in own), None)
        freed = renewed or (waited is not None and waited.left is None and tick.state is not TickState.STALE)
        is_open, cause = tick.tick_ms in self.open[job.key], self.outdating.cause(tick, above)
        selected = is_open and self._selection.has(job.key, tick.tick_ms)
        if not (selected or above or earlier or cause) or (tick.replaced and not (renewed or cause)):
            return
        if tick.replaced:
            self._pass_on(job, tick, above)
            return
        obstacle = self._obstacle(tick, gates, before) or self._stale_again(tick, inputs)
        if cause is not None and not (obstacle or selected or freed):
            obstacle = f"it will be stale: {self._missing(tick, *cause.key, cause.tick_ms)}"
        listed = is_open or cause is not None or (earlier is not None and tick.state is TickState.STALE)
        if not (selected or freed or (obstacle and listed)):
            return
        if tick.state is TickState.SUCCESS:
            self._plan.notes.append(f"{self._name(tick)} has succeeded; `prime replay create` runs it again")
            return
        tick.blocked = bool(obstacle) and (run is None or run.final or run.only_waits)
        tick.changed = None if run is None or not run.bundle else run.bundle != job.prepared.digest
        if self._rules.retried is not None and not self._follows_retry(job, tick, run):
            return
        job.ticks[tick.tick_ms] = tick
        if tick.follows:
            self.outdating.will_write(tick)
            return
        fresh = run and tick.state not in WHOLE and not has_new_input(self._table, run, inputs, renewed=renewed)
        kept = await self._earlier.kept(run, job.prepared.bundle, job.prepared.plans) if run and fresh else ()
        again = tick.state is TickState.STALE or repeats_task(run, tick.state, kept)
        reason = self._is_taken(tick, run, freed=(freed and not self._is_in_line(job, tick)) or bool(obstacle))
        reason = reason or self._danger(job, tick, run, again=again)
        if reason or obstacle:
            tick.leave(*(reason or (LeftOut.BELOW, obstacle)))
            if freed and tick.left is not LeftOut.IN_REPAIR:
                self._about_own_start(job, tick, run)
            self.outdating.leaves(tick, run, inputs, reached=renewed or cause is not None)
            return
        tick.keeps = tuple(each.name for each in kept if each.state is InstanceState.SUCCESS)
        waits = tick.state is TickState.RUNNING
        tick.action = RepairAction.TAKE_OVER if waits else RepairAction.CONTINUE if kept else RepairAction.RUN
        tick.why = _WHY.get(tick.state, "it got no run")
        tick.needs = [each for each in above if self._plan.jobs[each.key].latest]
        if not (tick.state in WROTE and tick.keeps):  # else only hooks run
            self.outdating.will_write(tick)
        if self.outdating.stale_input(inputs) is not None:
            tick.why += "; it will be stale, as its input is"
            tick.ends_stale = True

    def _pass_on(self, job: PlannedJob, tick: PlannedTick, above: Sequence[PlannedTick]) -> None:
        """Add a tick that a later success has closed, because it makes the ticks below it stale."""
        job.ticks[tick.tick_ms], tick.needs = tick, [each for each in above if each.replaced]
        tick.leave(LeftOut.SUPERSEDED, "a later tick has succeeded")
        self.outdating.leaves(tick, None, (), reached=True)

    def _is_in_line(self, job: PlannedJob, tick: PlannedTick) -> bool:
        """Return whether a tick builds on one that is left to a schedule which catches up. Its run would not wait."""
        key = "/".join(job.key)
        if tick.state is not TickState.NONE or not is_needed(self._table, key) or self.follows(job.key, tick.tick_ms):
            return False
        previous = job.ticks.get(self._finder.timelines.of(key).previous_ms(tick.tick_ms) or NEVER)
        if previous is None or previous.left is LeftOut.IN_REPAIR:
            return False
        return previous.state is TickState.NONE and previous.outdates

    def _follows_retry(self, job: PlannedJob, tick: PlannedTick, run: Run | None) -> bool:
        """Return whether a tick below a retried one belongs to the plan. Note if it goes on without the repair."""
        if run is not None and run.only_waits and not run.final:
            tick.follows = not tick.blocked and (not tick.changed or self._is_older(job, tick))
            return True
        tick.follows = not tick.blocked and self.follows(tick.key, tick.tick_ms)
        return self._rules.failed or tick.follows or tick.state is TickState.UPSTREAM_FAILED

    def _about_own_start(self, job: PlannedJob, tick: PlannedTick, run: Run | None) -> None:
        """Decide about a tick that is left out, if the success of the ticks above it would let it start."""
        if run is not None and not run.final and run.only_waits and not tick.blocked:
            tick.ends_run = self._rules.retried is None and self._is_older(job, tick)
            goes_on = "goes on by itself, with the spec that it has"
            tick.why += f"; its waiting run {'is ended, as it would start otherwise' if tick.ends_run else goes_on}"
        tick.withheld = self._rules.retried is None and self.follows(tick.key, tick.tick_ms)

    def follows(self, key: JobKey, tick_ms: int) -> bool:
        """Return whether `schedule.after` gives a tick its first run, once the followed one has succeeded."""
        row, record = self._table.rows.schedules["/".join(key)], self._table.rows.records["/".join(key)]
        unrun = record.states.at(tick_ms) in WITHOUT_RUN - {TickState.DUE}
        return bool(row.terms.after) and row.runs and tick_ms > record.begun_ms and unrun

    def _is_older(self, job: PlannedJob, tick: PlannedTick) -> bool:
        return job.ordered and has_newer_data(self._table, *job.key, tick.tick_ms)

    # -- reasons in the tick itself ------------------------------------------------------------------------------------

    def _is_taken(self, tick: PlannedTick, run: Run | None, *, freed: bool) -> Reason | None:
        """Return why a tick is left to other work. freed: the plan has something that its run waits for."""
        others = [replay for replay, _position in claimants(self._table, *tick.key, tick.tick_ms)]
        others += filter(None, [self.withheld(tick.key).get(tick.tick_ms)])
        going = run is not None and not run.final
        if run is not None and going and (own := self._table.rows.replays.get(run.replay)) and not own.final:
            others.append(own)
        if others:
            self._plan.others[others[0].parts[0]] = None
            kind = "replay" if others[0].plan.repair is None else "repair"
            return LeftOut.IN_REPAIR, f"the {kind} {others[0].parts[0]} has it"
        if run is not None and going and not run.only_waits:
            return LeftOut.RUNNING, "its run is at work"
        if going and not (freed or tick.changed):
            return LeftOut.RUNNING, "its run has the applied spec, and waits for nothing that a repair could run"
        if (
            tick.state in {TickState.FOLLOWING, TickState.DUE, TickState.NONE}
            and not freed
            and not self._is_named(tick)
        ):
            return LeftOut.RUNNING, "its schedule has yet to give it a run"
        return (LeftOut.EXCEPTED, "its job is excepted") if tick.key in self._selection.excepted else None

    def _is_named(self, tick: PlannedTick) -> bool:
        return tick.tick_ms in self._selection.named.get(tick.key, ())

    def _danger(self, job: PlannedJob, tick: PlannedTick, run: Run | None, *, again: bool) -> Reason | None:
        """Return how a run could damage data, with all that the operator must add to run it anyway."""
        older = self._is_older(job, tick)
        if older and job.latest:
            return LeftOut.SUPERSEDED, "a later tick has run, and the job needs only its latest one"
        found: list[tuple[LeftOut, str, str]] = []
        unproven = run is not None and any(instance.unproven for instance in run.instances)
        doubt = _ONLY_NAMED.get(TickState.LOST if unproven else tick.state)
        if tick.state is not TickState.STALE and self._finder.is_dismissed("/".join(tick.key), tick.tick_ms):
            doubt = "it was dismissed"
        if doubt is not None and not self._is_named(tick):
            found.append((LeftOut.NAMED, doubt, f"--tick {'/'.join(tick.key)}@{timestamp(tick.tick_ms)}"))
        if again and not self._rules.stale:
            why = "its task has succeeded and would run again, so a load that appends would double its rows"
            found.append((LeftOut.STALE, why, "--stale"))
        if older:
            found.append((LeftOut.OLDER, "a later tick has run, so old data might replace new data", "--older"))
        if not found:
            return None
        return found[0][
            0
        ], f"{'; '.join(each[1] for each in found)}; include it with {' '.join(each[2] for each in found)}"

    # -- reasons above the tick ----------------------------------------------------------------------------------------

    def _before(self, job: PlannedJob, tick_ms: int) -> tuple[int, bool] | None:
        """Return the tick that the run of this one would wait for as its past, and whether it has done its work."""
        assert job.prepared is not None
        if not job.prepared.bundle.job.behavior.depends_on_past:
            return None
        previous_ms = self._finder.timelines.of("/".join(job.key)).previous_ms(tick_ms)
        if previous_ms in job.ticks and job.ticks[previous_ms].left in {None, LeftOut.IN_REPAIR}:
            return previous_ms, False
        before = tick_before(self._table, *job.key, tick_ms, previous_ms)
        return None if before is None else (before.tick_ms, before.done)

    def _own_input(self, tick: PlannedTick) -> tuple[GatePlan, ...]:
        """Return the earlier tick whose data the run of this one would build on, as `past.as_input` will by then."""
        key = "/".join(tick.key)
        if not is_needed(self._table, key):
            return ()
        found = as_input(self._table, *tick.key, self._finder.timelines.of(key).previous_ms(tick.tick_ms))
        planned_ms = self.outdating.writing.get(tick.key, tick.tick_ms)
        if planned_ms < tick.tick_ms and all(gate.ticks_ms[0] < planned_ms for gate in found):
            return (GatePlan(GateKind.TICKS, *tick.key, ticks_ms=(planned_ms,)),)
        return found

    def _obstacle(self, tick: PlannedTick, gates: Sequence[GatePlan], before: tuple[int, bool] | None) -> str:
        """Return why the run of a tick could not begin; "" = there is no reason."""
        if before is not None and not before[1]:
            outcome = self._outcome(*tick.key, before[0])
            if outcome is RunState.FAILED or not (outcome or state_of(self._table, *tick.key, before[0]) in UNDER_WAY):
                return self._waits_for(tick, *tick.key, before[0])
        for gate in (gate for gate in gates if gate.kind is GateKind.TICKS):
            outcomes = {at: found for at in gate.ticks_ms if (found := self._outcome(gate.project, gate.job, at))}
            others = replace(gate, ticks_ms=tuple(at for at in gate.ticks_ms if at not in outcomes))
            states: list[str] = [NoRun.DISABLED if found is RunState.FAILED else found for found in outcomes.values()]
            states += awaited_tick_states(self._table, others)  # DISABLED stands for all ticks that never end
            decision = decide(gate.rule, states)
            if decision is Decision.UPSTREAM_FAILED or (decision is Decision.WAIT and NoRun.DISABLED in states):
                failed = (at for at in gate.ticks_ms if self._fails(gate, at, outcomes.get(at)))
                return self._waits_for(tick, gate.project, gate.job, next(failed, gate.ticks_ms[0]))
        return ""

    def _stale_again(self, tick: PlannedTick, inputs: Sequence[GatePlan]) -> str:
        """Return why a stale tick would stay so after a run; "" = there is no reason."""
        stale = self.outdating.stale_input(inputs) if tick.state is TickState.STALE else None
        return "" if stale is None else f"it would be stale again: {self._missing(tick, *stale)}"

    def _outcome(self, project: str, job: str, tick_ms: int) -> RunState | None:
        """Return how an awaited tick will end, if that differs from its state: it runs again, or waits in vain."""
        if tick_ms in self.withheld((project, job)):
            return RunState.FAILED
        planned = self._plan.find(project, job, tick_ms)
        if planned is not None and planned.left in COMING:
            return RunState.FAILED if planned.blocked and planned.state is not TickState.STALE else RunState.SUCCESS
        if planned is None and next(claimants(self._table, project, job, tick_ms), None) is not None:
            return RunState.SUCCESS
        state = state_of(self._table, project, job, tick_ms)
        earlier = holding_catch_up(self._table, project, job, tick_ms)
        if (planned is not None and planned.withheld) or RunState.FAILED in (
            self._outcome(project, job, at) for at in earlier
        ):
            return RunState.FAILED
        if state not in UNDER_WAY:
            return None
        if planned is not None:
            return RunState.FAILED if planned.ends_run or planned.blocked or planned.left is LeftOut.INVALID else None
        stuck = self._finder.unfinished(one_tick(f"{project}/{job}", tick_ms, state)).held
        return RunState.FAILED if stuck else None

    def _fails(self, gate: GatePlan, tick_ms: int, outcome: RunState | None) -> bool:
        states: Sequence[str] = (
            [outcome] if outcome else awaited_tick_states(self._table, replace(gate, ticks_ms=(tick_ms,)))
        )
        return NoRun.DISABLED in states or decide(GatePlan(GateKind.TICKS).rule, states) is Decision.UPSTREAM_FAILED

    def _waits_for(self, tick: PlannedTick, project: str, job: str, tick_ms: int) -> str:
        return f"it would wait in vain: {self._missing(tick, project, job, tick_ms)}"

    def _missing(self, tick: PlannedTick, project: str, job: str, tick_ms: int) -> str:
        """Return why an awaited tick does not run, and what to do."""
        name, key = relative_name(tick.key[0], (project, job)), f"{project}/{job}"
        what = f"{name} {timestamp(tick_ms)}"
        planned = self._plan.find(project, job, tick_ms)
        if planned is not None and planned.left is None:
            return f"{what} {'will be stale' if planned.ends_stale else 'runs again'}"
        if planned is not None and not planned.replaced:
            return f"{what} is left out"
        if planned is not None and planned.state is TickState.STALE:
            return f"{what} becomes outdated, and its job needs only its latest tick; repair again afterwards"
        if self._finder.is_superseded(key, tick_ms):
            return f"{what} is older than a success of its job; mark its run as success, or replay it"
        return f"{what} is not selected; add --tick {key}@{timestamp(tick_ms)}"

    def _name(self, tick: PlannedTick) -> str:
        return f"{tick.key[1]} {timestamp(tick.tick_ms)}"
