"""Which of the examined ticks enter a plan, what their runs would keep, and how the plan explains each."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

from agent.days.problems.census.open_kinds import ONLY_NAMED
from agent.days.problems.survey.run_causes import failed_for_edits
from agent.days.repair.planning.builds import HELD_UP, planned_builds, planned_inputs
from agent.days.repair.planning.dbt_jobs import DbtJobs
from agent.days.repair.planning.exclusions import Exclusions
from agent.days.repair.planning.other_work import OtherWork
from agent.days.repair.planning.plan import LeftOut, PlannedJob, PlannedTick, RepairAction, WithoutReaders
from agent.days.repair.planning.planning import Candidate, Planning
from agent.days.repair.planning.tick_search import FoundTicks
from agent.days.repair.reuse.inheritance import EarlierRuns
from agent.days.repair.reuse.kept_work import ONCE_SUCCESSFUL, is_discarded, repeats_task
from agent.days.repair.reuse.new_input import has_new_input
from agent.days.repair.reuse.partial_builds import NewRun, PartialBuilds
from agent.days.repair.reuse.tick_inputs import inputs_at
from agent.days.repair.selection.cursors import needs_first_load
from agent.days.risk_kinds import RiskKind
from agent.jobspec.bundle import Bundle, encode
from agent.lineage import partitions
from agent.lineage.changes import can_be_stale, has_data, ignores_changes, may_hide_success
from agent.lineage.job_keys import record_of, relative_name
from agent.lineage.readers import Readers
from agent.lineage.stale_causes import causes_at
from agent.lineage.times import Tick
from agent.runtable.commands import KeptInstance
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceState, Run
from agent.runtable.rows.tick_rows import UNDER_WAY, StaleCause, TickState
from agent.runtable.runs import past
from agent.runtable.ticks.tick_data import awaited, has_newer_data, is_stale, last_run
from agent.runtable.ticks.tick_record import state_of
from agent.service.actions.kept_steps import risks_of_keeping
from agent.service.submit.gates import Upstreams
from agent.store.errors import BlobError
from agent.util.pacing import in_batches, in_slices
from agent.util.text import listed

AT_ONCE: Final = 100  # ticks whose runs are read from the history together
_UNFINISHED_OR_UNDECIDED: Final = UNDER_WAY | {TickState.NONE}  # an automatic repair leaves these alone
_NO_OWN_FAILURE: Final = frozenset({TickState.UPSTREAM_FAILED, TickState.BLOCKED, TickState.SUCCESS})
_FIRST_LOAD: Final = "it has never loaded any data, so its tables may be empty; its first load runs first"
_ADDED: Final = "no scheduled run covered this data"
_REPEATS: Final = "its window overlaps data that is already loaded, so appended rows may be duplicated"
_WHY_IT_RUNS: Final = {
    TickState.FORGOTTEN: "its result has expired; if it succeeded, appended rows may be duplicated",
    TickState.RUNNING: "its run is waiting",
    TickState.STALE: "it gets new input",
    TickState.MARKED_FAILED: "it was marked as failed",
    TickState.UPSTREAM_FAILED: "it could not start",
    TickState.BLOCKED: "it could not start",
    TickState.FAILED: "it failed",
    TickState.FAILED_AFTER_TASK: "it failed",
    TickState.SKIPPED: "it was skipped",
    TickState.OVERLAP_SKIPPED: "it was skipped",
    TickState.INPUT_SKIPPED: "it was skipped",
    **{state: risk.short_text for state, risk in ONLY_NAMED.items()},
}
_WHY_ITS_JOB_OUTDATES_IT: Final = {
    StaleCause.REVISION: "it was written by an earlier revision",
    StaleCause.LOOKBACK: "its lookback reloads it",
    StaleCause.FAILED_RUN: "a manual run may have left partial data",
}


class TickPlanner:
    """Adds ticks to one plan. A job must come after the jobs that it reads."""

    def __init__(
        self, planning: Planning, readers: Readers, dbt: DbtJobs, earlier: EarlierRuns, builds: PartialBuilds
    ) -> None:
        self._planning = planning
        self._readers = readers
        self._table = planning.table
        self._rules = planning.rules
        self._plan = planning.plan
        self._dbt = dbt
        self._earlier = earlier
        self._builds = builds
        self._other_work = OtherWork(planning)
        self._has_only_more_ticks: dict[tuple[str, str], bool] = {}  # by the hashes of an old and a new bundle
        self._exclusions = Exclusions(planning, self._other_work, dbt)

    async def add(self, job: PlannedJob, upstreams: Upstreams, found: FoundTicks) -> None:
        """Add those of a job's found ticks that are selected, affected by the plan, or may be needed by readers."""
        times = sorted(found.times() - job.ticks.keys())
        async for batch in in_batches(times, AT_ONCE):
            runs = await self._unsuccessful_runs(job.key, batch)
            async for tick_ms in in_slices(batch):
                case = await self._candidate(job, upstreams, tick_ms, runs)
                case.tick.is_open = found.is_open(tick_ms)
                if tick_ms in found.selected or (found.is_below(tick_ms) and self._is_affected(case)):
                    await self._add_tick(case)
                # The tick of a build, which is dropped again if none of its readers runs.
                elif tick_ms == found.for_readers_ms:
                    case.tick.if_no_reader_runs = WithoutReaders.DROPPED
                    await self._add_tick(case)
        job.ticks = dict(sorted(job.ticks.items()))

    # -- the facts about a tick ----------------------------------------------------------------------------------------

    async def _unsuccessful_runs(self, key: JobKey, times: Sequence[int]) -> dict[str, Run]:
        """Return the last runs of those of some ticks that have not succeeded, by their ids."""
        run_ids = []
        for tick_ms in times:
            if state_of(self._table, *key, tick_ms) is not TickState.SUCCESS:
                run_id, _row = last_run(self._table, *key, tick_ms)
                run_ids.append(run_id)
        return await self._earlier.read(run_ids)

    async def _candidate(
        self, job: PlannedJob, upstreams: Upstreams, tick_ms: int, runs: Mapping[str, Run]
    ) -> Candidate:
        """Return a tick with its state, its last run, and the ticks that it reads."""
        above = await inputs_at(self._table, self._readers, upstreams, tick_ms, backfill=self._rules.is_backfill)
        own_past = self._own_past(job, tick_ms)
        # A job that rebuilds all its data reads all earlier upstream ticks, but only its current data matters.
        reads_all = above.reader.reads_all_earlier and self._planning.has_no_later_success(job, tick_ms)
        run_id, _row = last_run(self._table, *job.key, tick_ms)
        inputs = planned_inputs(self._plan, above, own_past, reads_all=reads_all)
        # Dbt runs that put right a model which it reads.
        inputs += self._dbt.correcting_ticks(job.key, above.reader, tick_ms)
        tick = PlannedTick(
            job.key,
            tick_ms,
            self._planning.planned_state(job.key, tick_ms),
            run_id,
            inputs=inputs,
            builds=planned_builds(self._plan, above),
        )
        return Candidate(job, tick, runs.get(run_id), above, own_past)

    def _own_past(self, job: PlannedJob, tick_ms: int) -> Sequence[GatePlan]:
        """Return gates for the earlier ticks on which a tick with `depends_on_past` builds.

        March 5 builds on March 4. If the job's last planned tick before it is March 2, that one counts too.
        """
        if not past.job_depends_on_past(self._table, job.path):
            return ()
        previous_ms = self._planning.timeline(job.key).previous_ms(tick_ms)
        gates = list(past.as_input(self._table, *job.key, previous_ms))
        for planned_ms in reversed(job.ticks):
            if planned_ms < tick_ms:
                gates.append(GatePlan(GateKind.TICKS, *job.key, ticks_ms=(planned_ms,)))
                break
        return gates

    # -- ticks that are not selected -----------------------------------------------------------------------------------

    def _is_affected(self, case: Candidate) -> bool:
        """Return whether an unselected tick belongs to the plan, because of the planned ticks that it reads."""
        # An automatic repair leaves such a tick to its run or its schedule.
        if self._rules.automatic and case.tick.state in _UNFINISHED_OR_UNDECIDED:
            return False
        # A build that was added only for its readers draws no tick into the plan.
        inputs = [upstream for upstream in case.tick.inputs if not upstream.only_for_readers]
        if self._rules.is_backfill:
            return self._follows_backfill(case, inputs)
        return self._is_freed_by_build(case.tick) or self._follows_repair(case, inputs)

    def _follows_backfill(self, case: Candidate, inputs: Sequence[PlannedTick]) -> bool:
        """Return whether a tick of a job with `schedule.after` runs because a backfill loads one of its `inputs`.

        That holds for a tick without a run, and for the current tick of a job that needs only its latest one. A later
        tick of a rolling window starts no earlier report, although it reloads that report's day.
        """
        tick = case.tick
        rolling = {key for key, link in case.upstream.reader.links.items() if link.reloads}
        starters = (one for one in inputs if one.key not in rolling or one.tick_ms <= tick.tick_ms)
        if not any(upstream.gets_result for upstream in starters):
            return False
        if case.job.needs_only_latest and self._planning.has_no_later_success(case.job, tick.tick_ms):
            return True
        return self._planning.starts_as_follower(tick)

    def _is_freed_by_build(self, tick: PlannedTick) -> bool:
        """Return whether an open tick has not failed by itself, and reads a build that the plan repairs."""
        if not tick.is_open or tick.state not in HELD_UP:
            return False
        return any(self._plan.jobs[build.key].repairs_selected_tick for build in tick.builds)

    def _follows_repair(self, case: Candidate, inputs: Sequence[PlannedTick]) -> bool:
        """Return whether a tick waits for its planned `inputs`, is open below them, or has data that they outdate."""
        if not inputs:
            return False
        tick = case.tick
        run = case.unfinished_run
        has_waiting_run = run is not None and run.only_waits
        if has_waiting_run or self._planning.starts_as_follower(tick):  # it would start when its input arrives
            return tick.is_open or any(upstream.gets_result for upstream in inputs)
        state = state_of(self._table, *tick.key, tick.tick_ms)
        if not self._rules.takes_own_failures and state not in _NO_OWN_FAILURE:
            return False  # a retry without `--downstream` takes only the ticks that it has held up
        if tick.is_open:
            return True
        lacked_keys = state is TickState.SKIPPED and record_of(self._table, tick.key).lacked_keys
        if not lacked_keys and not has_data(self._table, tick.key, tick.tick_ms, state):
            return False
        if not can_be_stale(self._table, tick.key, state):  # as with state, or `on_stale: ignore`
            return False
        return any(upstream.outdates_readers for upstream in inputs)

    # -- the decision --------------------------------------------------------------------------------------------------

    async def _add_tick(self, case: Candidate) -> None:
        """Add a tick to the plan, either to run or as left out. A success that needs no run is only noted."""
        job = case.job
        tick = case.tick
        # Each success enters a plan with the state STALE, so the table decides whether it really is.
        is_fresh = tick.state is TickState.STALE and not is_stale(self._table, *tick.key, tick.tick_ms)
        # The plan writes a tick above it, and its job has no `on_stale: ignore`.
        turns_stale = tick.is_below_change and not ignores_changes(self._table, tick.key)
        stays_fresh = is_fresh and not turns_stale
        why_anyway = self._planning.why_extra(tick)
        if is_fresh and why_anyway:
            self._plan.fresh_reruns.add(Tick(*tick.key, tick.tick_ms))
        elif is_fresh:
            why_anyway = self._why_fresh_tick_runs(job)
        if stays_fresh and not why_anyway:
            self._note_fresh(job, tick)
            return
        if is_fresh and self._planning.must_not_repeat(tick):  # `on_stale: ignore`, and it is not named
            self._plan.not_repeated.add(job.key)
            return
        await self._run_or_leave_out(case, why_anyway, stays_fresh=stays_fresh)

    async def _run_or_leave_out(self, case: Candidate, why_anyway: str, *, stays_fresh: bool) -> None:
        """Enter a tick into the plan, decide whether it runs, and give it the words that explain this.

        Args:
            why_anyway: why it should run although it is neither missing nor stale; "" = it has no such reason.
            stays_fresh: it is a fresh success, and the plan outdates none of its inputs.
        """
        job = case.job
        tick = case.tick
        job.ticks[tick.tick_ms] = tick
        tick.only_for_models = stays_fresh and bool(job.why_models_need_run)
        tick.job_changed = await self._has_job_changed(case)
        kept = await self._kept(case)
        assert job.prepared is not None
        repeats_known_task = repeats_task(self._table, tick.key, tick.tick_ms, case.run, kept, job.prepared.plans)
        tick.repeats_success = repeats_known_task or may_hide_success(self._table, tick.key, tick.state)
        self._exclusions.decide(case)
        edits = await self._words_on_edited_steps(case)
        if tick.runs:
            tick.why = why_anyway or self._why_it_runs(case, edits)
            await self._describe_run(case, kept)
            return
        if edits and tick.why_left_out is LeftOut.STALE:  # it needs `--stale`, and the edited steps explain why
            tick.add_to_cause(edits)
        if stays_fresh:
            tick.state = TickState.SUCCESS  # it is left out, and stays a fresh success

    def _why_fresh_tick_runs(self, job: PlannedJob) -> str:
        """Return why a job's success runs again although it is not stale, or "" if there is no reason."""
        if job.gets_backfilled_input:
            return "it gets new input"
        if self._rules.again:  # `backfill --again`
            return "rerun requested"
        return job.why_models_need_run

    def _note_fresh(self, job: PlannedJob, tick: PlannedTick) -> None:
        """Record that a requested tick needs no run. A repair names the tick, and a backfill counts it."""
        plan = self._plan
        if tick.only_for_readers:  # a build that the plan has added by itself
            return
        if not self._rules.is_backfill:
            plan.notes.append(f"{plan.name_of(tick)} succeeded; `prime backfill --again` reruns it")
            return
        if not self._planning.caller_may_run(job.key):
            return
        if job.needs_only_latest:
            plan.up_to_date.append(job.name)
        else:
            plan.done += 1

    def _gets_new_input(self, tick: PlannedTick) -> bool:
        """Return whether the plan runs an input of a tick, and some input gets new data."""
        return self._planning.runs_input_of(tick) and any(upstream.writes for upstream in tick.inputs)

    async def _kept(self, case: Candidate) -> Sequence[KeptInstance]:
        """Return the instances of a tick's earlier run that a new run would keep. New input makes them worthless."""
        prepared = case.job.prepared
        assert prepared is not None
        # A tick that has succeeded, even if it was marked as failed since, runs again as a whole.
        if case.run is None or case.tick.state in ONCE_SUCCESSFUL:
            return ()
        input_runs_again = self._gets_new_input(case.tick)
        if has_new_input(self._table, case.run, case.upstream, case.own_past, input_runs_again=input_runs_again):
            return ()
        return await self._earlier.kept(case.run, prepared.bundle, prepared.plans)

    # -- the explanation -----------------------------------------------------------------------------------------------

    def _why_it_runs(self, case: Candidate, edits: str) -> str:
        """Return why a tick needs a run. edits: a sentence about its edited steps, or ""."""
        tick = case.tick
        why = _WHY_IT_RUNS.get(tick.state, "it has not run yet")
        if tick.state is TickState.LOST and case.run is not None and any(map(failed_for_edits, case.run.instances)):
            why = RiskKind.EDITED_FILES.text
        if tick.state is TickState.STALE:
            causes = causes_at(self._table, tick.key, self._planning.timeline(tick.key), tick.tick_ms)
            why = _WHY_ITS_JOB_OUTDATES_IT.get(causes.get(tick.key, StaleCause.INPUT), why)
        return f"{why}, and {edits}" if edits else why

    async def _has_job_changed(self, case: Candidate) -> bool | None:
        """Return whether the applied job differs from the one that the tick's last run had; None = unknown."""
        prepared = case.job.prepared
        assert prepared is not None
        if case.run is None or not case.run.bundle:
            return None
        # The two hashes differ only if the plan adds config for dbt, which is no change of the job.
        if case.run.bundle in (case.job.applied_digest, prepared.digest):
            return False
        if not (prepared.bundle.added_ticks or case.run.batch or prepared.bundle.deployment):
            return True
        versions = case.run.bundle, prepared.digest
        if versions not in self._has_only_more_ticks:
            self._has_only_more_ticks[versions] = await self._differs_by_added_ticks(case.run, prepared.bundle)
        return not self._has_only_more_ticks[versions]

    async def _differs_by_added_ticks(self, run: Run, bundle: Bundle) -> bool:
        """Return whether a bundle is that of a run, apart from its deployment and the ticks added by backfills."""
        try:
            old = await self._earlier.bundle(run.bundle)
        except BlobError:  # nothing shows that the job is the same
            return False
        keeps_old_ticks = set(old.added_ticks or ()).issubset(bundle.added_ticks or ())
        return keeps_old_ticks and encode(
            replace(old, added_ticks=bundle.added_ticks, deployment=bundle.deployment)
        ) == encode(bundle)

    async def _words_on_edited_steps(self, case: Candidate) -> str:
        """Return a sentence that names the steps which have succeeded in a tick's run and were edited since, or ""."""
        assert case.job.prepared is not None
        if case.run is None or not case.tick.job_changed:  # no run is known, or the job is as that run had it
            return ""
        steps = await self._earlier.changed_steps(case.run, case.job.prepared.bundle)
        if not steps:
            return ""
        subject = "step" if len(steps) == 1 else "steps"
        return f"{subject} {listed(steps)} changed"

    async def _describe_run(self, case: Candidate, kept: Sequence[KeptInstance]) -> None:
        """Fill in what the new run of a tick does, and add to its reason what the operator should know."""
        tick = case.tick
        tick.keeps = tuple(instance.name for instance in kept if instance.state is InstanceState.SUCCESS)
        if case.unfinished_run is not None:
            tick.action = RepairAction.TAKE_OVER  # the new run replaces one that waits
        elif kept:
            tick.action = RepairAction.CONTINUE

        if addition := self._planning.selection.additions.get((tick.key, tick.tick_ms)):
            tick.why = f"{_ADDED}; {_REPEATS}" if addition.repeats else _ADDED
        # The first run of a job with state, or a job that takes its rows.
        elif tick.key in self._planning.selection.first_loads:
            tick.why = _FIRST_LOAD if needs_first_load(self._table, tick.key) else "it reads a first load's batch"
        elif case.job.needs_only_latest and (self._rules.is_backfill or tick.only_for_readers):
            tick.why += "; one run covers all days"
            tick.covers_all_days = True
        elif case.job.is_build and tick.state is TickState.STALE:  # new input of any day has outdated it
            tick.covers_all_days = True
        await self._describe_kept_steps(case, kept)
        tick.why += await self._words_on_models(case, kept)
        if partitions.removed_key(self._table, tick.key):
            tick.why += "; its key was removed"
        if tick.ends_stale:
            tick.why += "; it will be stale, because it reads stale data"
        tick.relies_on = self._input_left_to_other_work(case)
        if tick.relies_on is not None:
            tick.why += f"; it waits for a run of {relative_name(tick.project, tick.relies_on)} outside this plan"

    async def _describe_kept_steps(self, case: Candidate, kept: Sequence[KeptInstance]) -> None:
        """Record that a teardown hook has discarded the steps of a tick's run, or else the risks of keeping them."""
        if case.run is None or case.job.prepared is None:
            return
        plans = case.job.prepared.plans
        if is_discarded(case.run, plans):
            case.tick.why += "; all steps are rerun, because its teardown hook lacks `discards_steps: false`"
        elif kept:
            finished = {one.name for one in kept if one.state is not InstanceState.PENDING}
            repeated = {one.plan.name for one in case.run.instances} - finished
            risks = list(risks_of_keeping(case.run, repeated))
            bundle = case.job.prepared.bundle
            changed = await self._earlier.changed_hooks(case.run, bundle) if case.tick.job_changed else []
            if hooks := [name for name in changed if name in finished]:
                risks.append(f"keeps the output of the hook {listed(hooks)}, which has changed since it ran")
            if case.tick.job_changed:
                risks += await self._earlier.risks_of_old_files(case.run, bundle, repeated)
            case.tick.risks_of_keeping = tuple(risks)
            case.tick.has_newer_data = bool(risks) and has_newer_data(self._table, *case.tick.key, case.tick.tick_ms)

    def _input_left_to_other_work(self, case: Candidate) -> JobKey | None:
        """Return the job of a tick's first input that another run, replay or schedule has yet to deliver."""
        inputs = list(case.inputs)
        if case.upstream.reader.builds:  # `case.inputs` lacks the ticks of builds
            inputs += map(Tick._make, awaited(case.upstream.gates))
        for upstream in inputs:
            if self._other_work.will_run(upstream):
                return upstream.key
        return None

    async def _words_on_models(self, case: Candidate, kept: Sequence[KeptInstance]) -> str:
        """Return how many models the repair of a failed dbt run builds, as an addition to its reason; else ""."""
        prepared = case.job.prepared
        # There is no failed work to continue without a run, or if that had succeeded.
        if case.run is None or prepared is None or case.tick.state in ONCE_SUCCESSFUL:
            return ""
        new = NewRun(prepared.bundle, prepared.plans, kept, case.upstream, case.own_past)
        rebuild = await self._builds.of(case.run, new, self._why_all_models(case))
        return "" if rebuild is None else f"; it {rebuild.text}"  # None: no dbt task has failed

    def _why_all_models(self, case: Candidate) -> str:
        """Return what else in the plan keeps a dbt run from continuing where it has failed, or ""."""
        if case.job.why_models_need_run:  # its incremental models get a refresh or further days
            return case.job.why_models_need_run
        if self._gets_new_input(case.tick):
            return "an input is being rerun"
        # The newest tick of the job is this one. Only a bounded number of those before it is searched.
        earlier_ticks = islice(reversed(case.job.ticks.values()), 1, AT_ONCE)
        if any(tick.runs for tick in earlier_ticks):
            return "an earlier day runs first"
        return ""
