"""What the parts of the planner share while they compute one plan."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.planning.plan import PlannedJob, PlannedTick, RepairPlan
from agent.days.repair.selection.request import Rules, Selection
from agent.jobspec.timeline import Timeline
from agent.lineage.changes import ignores_changes
from agent.lineage.job_keys import schedule_of
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.ticks.tick_data import awaited
from agent.runtable.ticks.tick_record import state_of, withheld
from agent.service.schedules.undecided_ticks import stopped


@dataclass(frozen=True, slots=True)
class Candidate:
    """A tick of the plan, with the facts from which the planner decides whether it runs.

    Attributes:
        run: the tick's present run, if that has not succeeded and its record still exists.
        upstream: what a new run would take from upstream jobs.
        own_past: with `depends_on_past`, the earlier ticks of its own job on which it builds, in the form of gates.
    """

    job: PlannedJob
    tick: PlannedTick
    run: Run | None
    upstream: TickInputs
    own_past: Sequence[GatePlan]

    @property
    def inputs(self) -> Sequence[Tick]:
        """The ticks whose data it reads. If one of them is stale, its own result is stale too."""
        return [Tick(*tick) for tick in (*self.upstream.ticks_needed_fresh(), *awaited(self.own_past))]

    @property
    def unfinished_run(self) -> Run | None:
        """The tick's present run, if that has not ended."""
        if self.run is None or self.run.final:
            return None
        return self.run


class Planning:
    """The request, the run table, and the plan as far as it is computed."""

    def __init__(self, finder: OpenTickFinder, selection: Selection, rules: Rules) -> None:
        self.finder = finder
        self.table = finder.table
        self.selection = selection
        self.rules = rules
        self.plan = RepairPlan(self.table.rows.index, notes=list(selection.notes), excepted=selection.excepted)

    def timeline(self, key: JobKey) -> Timeline:
        """Return the scheduled times of a job."""
        return self.finder.timelines.of_job(key)

    def caller_may_run(self, key: JobKey) -> bool:
        """Return whether the caller has the role that is needed to run a job."""
        return self.selection.reach.has_job(self.table, key)

    def is_named(self, tick: PlannedTick) -> bool:
        """Return whether the request names this very tick, as `--tick` does."""
        return self.selection.names(tick.key, tick.tick_ms)

    def why_extra(self, tick: PlannedTick) -> str:
        """Return why the request selects a tick that is neither missing nor stale, or "" if it does not."""
        return self.selection.why_extra(tick.key, tick.tick_ms)

    def must_not_repeat(self, tick: PlannedTick) -> bool:
        """Return whether a tick's job has `on_stale: ignore`, and the request names neither the job nor the tick."""
        if not ignores_changes(self.table, tick.key):
            return False
        return tick.key not in self.selection.named_jobs and not self.is_named(tick)

    def planned_state(self, key: JobKey, tick_ms: int) -> TickState:
        """Return the state with which a tick enters the plan.

        A success counts as stale, because the plan has it only to run it again. A tick whose value is gone counts as
        marked as failed, because the repair will mark it so.
        """
        if (key, tick_ms) in self.selection.with_gone_values:
            return TickState.MARKED_FAILED
        state = state_of(self.table, *key, tick_ms)
        return TickState.STALE if state is TickState.SUCCESS else state

    def has_no_later_success(self, job: PlannedJob, tick_ms: int) -> bool:
        """Return whether a tick is the newest success of its job, or comes after that success."""
        return tick_ms >= self.finder.succeeded_ms(job.path)

    def runs_input_of(self, tick: PlannedTick) -> bool:
        """Return whether the repair, or the retry that it follows, runs a tick that this one reads."""
        upstream_ticks = (*tick.inputs, *tick.builds)
        if self.rules.is_retry:  # the retried tick runs outside the repair, so other work counts too
            return any(upstream.gets_result for upstream in upstream_ticks)
        return any(upstream.runs for upstream in upstream_ticks)

    def is_follower(self, key: JobKey) -> bool:
        """Return whether a job is started by the success of another one (`schedule.after`)."""
        schedule = schedule_of(self.table, key)
        return schedule is not None and bool(schedule.terms.after)

    def starts_as_follower(self, tick: PlannedTick) -> bool:
        """Return whether `schedule.after` would give a tick its first run as soon as the followed tick succeeds."""
        schedule = self.table.rows.schedules[tick.path]
        if not schedule.terms.after or stopped(schedule) is TickState.DISABLED:
            return False
        record = self.table.rows.records[tick.path]
        if tick.tick_ms <= record.begun_ms:  # the schedule did not exist yet
            return False
        if withheld(self.table, tick.path).covers(tick.tick_ms):
            return False
        state = record.states.at(tick.tick_ms)
        return state in WITHOUT_RUN and state is not TickState.DUE  # DUE: the followed tick has succeeded already
