"""The plan of a repair or backfill, job by job in the order of their dependencies.

The planner reads the table as it is now, and predicts no results. Its steps are in these files:

1. `job_graph.py` finds the jobs to examine.
2. This file decides whether and why a job belongs to the plan. `dbt_jobs.py` adds what incremental models need.
3. `tick_search.py` finds the job's ticks that the plan may affect.
4. `tick_planner.py` adds those that it does affect, and `exclusions.py` leaves out those that must not run.
5. `latest_ticks.py` spares the needless runs of jobs that need only their latest tick.
6. `plan_notes.py` and `model_warnings.py` add the warnings, and `risks.py` sums up the risks of `repair --all`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from functools import cache, partial

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.repair.planning.builds import tick_for_readers
from agent.days.repair.planning.dbt_jobs import DbtJobs
from agent.days.repair.planning.job_graph import JobGraph
from agent.days.repair.planning.latest_ticks import spare_needless_ticks
from agent.days.repair.planning.model_warnings import warnings_on_trust
from agent.days.repair.planning.plan import Exclusion, LeftOut, PlannedJob, PlannedTick, RepairPlan
from agent.days.repair.planning.plan_notes import notes_on
from agent.days.repair.planning.planning import Planning
from agent.days.repair.planning.risks import risks_of
from agent.days.repair.planning.tick_planner import TickPlanner
from agent.days.repair.planning.tick_search import FoundTicks, TickSearch
from agent.days.repair.planning.undone_ticks import count_undone
from agent.days.repair.reuse.inheritance import EarlierRuns
from agent.days.repair.reuse.partial_builds import PartialBuilds
from agent.days.repair.selection.request import Rules, Selection
from agent.days.repair.selection.under_way import repeated_repairs
from agent.days.tables.ledgers import Ledgers
from agent.errors import Refusal
from agent.lineage import job_links
from agent.lineage.job_keys import has_record
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState
from agent.service.context import Context
from agent.service.jobs.catalog import PRELOAD_MAX, Catalog
from agent.service.submit.gates import Upstreams, upstreams_of
from agent.service.submit.runs import Runs
from agent.service.submit.selections import refuse_old_plugins
from agent.store.errors import BlobError
from agent.util.pacing import in_batches, in_slices


class Inclusion(Enum):
    """Why a job belongs to a plan. The first reason that applies counts."""

    DOWNSTREAM = auto()  # it reads a job of the plan, so the plan may take ticks of it that are not selected
    SELECTED = auto()  # the request selects or retries some of its ticks
    FOR_MODELS = auto()  # it may have dbt models that are out of date, although none of its ticks is
    FOR_READERS = auto()  # it is a build, which may have to run before the ticks that read it


class Planner:
    """The computation of one plan."""

    def __init__(
        self, context: Context, catalog: Catalog, runs: Runs, finder: OpenTickFinder, selection: Selection, rules: Rules
    ) -> None:
        self._catalog = catalog
        self._runs = runs
        self._scope = cache(runs.scope)
        self._readers = catalog.readers()
        self._rules = rules
        self._table = finder.table
        self._planning = Planning(finder, selection, rules)
        self._plan = self._planning.plan
        self._ledgers = Ledgers(context, catalog)
        self._dbt = DbtJobs(self._planning, self._ledgers)
        self._search = TickSearch(self._planning, self._dbt)
        self._ticks = TickPlanner(
            self._planning, self._readers, self._dbt, EarlierRuns(context, catalog), PartialBuilds(context, catalog)
        )

    async def plan(self) -> RepairPlan:
        """Return the plan. Raises Refusal("too_many_ticks")."""
        planning = self._planning
        if self._rules.retried is not None:  # the plan is for the ticks below a retried run
            self._add_retried(self._rules.retried)
        graph = JobGraph(planning)
        async for batch in in_batches(await graph.explore(), PRELOAD_MAX):
            await self._catalog.preload(batch)
            async for key in in_slices(batch):
                await self._add_job(key, graph.planned_upstreams(key))
        spare_needless_ticks(planning)
        graph.remove_jobs_of_others()
        self._dbt.add_models_to_plan()
        self._plan.warnings += await warnings_on_trust(planning, self._ledgers)
        self._keep_additions_of_goal()
        # Unfinished repairs that have the selected ticks already, so that `--wait` can wait for them.
        repeated = await repeated_repairs(self._table, planning.selection, self._rules.backfill, graph.upstreams)
        self._plan.other_replays |= dict.fromkeys(repeated)
        self._plan.notes += notes_on(planning)
        self._plan.undone = count_undone(planning)
        if self._rules.all_listed:
            self._plan.risks = risks_of(planning)
        return self._plan

    def _keep_additions_of_goal(self) -> None:
        """Let the plan add only the ticks that it stores. Any other would be missing at once."""
        for (key, tick_ms), addition in self._planning.selection.additions.items():
            tick = self._plan.find(*key, tick_ms)
            if tick is not None and tick.in_goal:
                self._plan.added.append(addition.new)

    def _add_retried(self, retried: Tick) -> None:
        """Begin the plan with the tick that a retry runs. It counts as running, so that the ticks below it follow."""
        tick = PlannedTick(retried.key, retried.tick_ms, TickState.RUNNING)
        tick.exclusion = Exclusion(LeftOut.RUNNING, "it is being retried")
        self._plan.jobs[tick.key] = PlannedJob(tick.key, ticks={tick.tick_ms: tick}, writing_ticks=[tick])

    async def _add_job(self, key: JobKey, above: Sequence[PlannedJob]) -> None:
        """Add a job to the plan, if the plan concerns any of its ticks. above: the planned jobs that it reads."""
        if not self._exists(key):
            return
        selected = await self._search.selected(key)
        if not self._exists(key):  # it was deleted meanwhile
            return
        found = FoundTicks(selected, for_readers_ms=self._tick_for_readers(key, above))
        inclusion = self._inclusion(key, above, found)
        if inclusion is None:
            return
        job = self._append_job(key)
        try:
            await self._add_ticks(job, inclusion, above, found)
        except (Refusal, BlobError, ValueError) as error:
            if isinstance(error, Refusal) and error.code == "too_many_ticks":
                raise
            self._leave_out_invalid(job, found.selected, error)
        job.writing_ticks = [tick for tick in job.ticks.values() if tick.writes]
        # If an operator's repair runs a selected tick of a build, it also takes all ticks that the build has held up.
        if not self._rules.is_backfill and not self._rules.automatic:
            job.repairs_selected_tick = any(tick.runs and tick.tick_ms in found.selected for tick in job.writing_ticks)
        self._dbt.note_corrected_models(job)
        if not job.ticks:
            del self._plan.jobs[key]

    def _exists(self, key: JobKey) -> bool:
        return has_record(self._table, key) and self._catalog.applied(*key) is not None

    def _inclusion(self, key: JobKey, above: Sequence[PlannedJob], found: FoundTicks) -> Inclusion | None:
        """Return why a job belongs to the plan, or None if it does not."""
        if self._continues_into(key, above):  # it reads a planned job, and the plan follows that dependency
            return Inclusion.DOWNSTREAM
        is_retried = key in self._plan.jobs
        if found.selected or is_retried:
            return Inclusion.SELECTED
        if self._dbt.is_in_request(key, above):  # it may have out-of-date dbt models, although no tick is selected
            return Inclusion.FOR_MODELS
        if found.for_readers_ms:  # it is a build that may have to run before its readers
            return Inclusion.FOR_READERS
        return None

    def _continues_into(self, key: JobKey, above: Sequence[PlannedJob]) -> bool:
        """Return whether the plan goes on from the planned jobs `above` into a job that reads them.

        A repair always does. A backfill goes on only into a job with `schedule.after`, and not from a build that it
        has added only for other readers.
        """
        if not above:
            return False
        if not self._rules.is_backfill:
            return True
        if not self._planning.is_follower(key):
            return False
        for upstream in job_links.upstreams(self._table, key):
            planned = self._plan.jobs.get(upstream)
            if planned is not None and any(not tick.only_for_readers for tick in planned.ticks.values()):
                return True
        return False

    def _tick_for_readers(self, key: JobKey, above: Sequence[PlannedJob]) -> int | None:
        """Return the tick that a build would run for the sake of its readers, or None.

        A build is considered if the plan writes one of its sources, or if the request includes the build.
        """
        finder = self._planning.finder
        if any(upstream.writing_ticks for upstream in above):
            # If the plan continues into the build, the search finds its ticks that have had a run.
            return tick_for_readers(finder, key, also_after_run=not self._continues_into(key, above))
        if self._planning.selection.periods.get(key):
            return tick_for_readers(finder, key, also_after_run=False)
        return None

    def _append_job(self, key: JobKey) -> PlannedJob:
        """Put a job at the end of the plan, and note which of its ticks it needs and in which order they may run."""
        job = self._plan.jobs.pop(key, PlannedJob(key))  # a retried job is there already
        self._plan.jobs[key] = job
        kind = self._planning.finder.needs(job.path).kind
        is_backfill_of_dag = kind.is_dated and self._rules.is_backfill  # it runs each logical date
        needs_each_day = not kind.closes_earlier or is_backfill_of_dag
        # The first load of a job with state serves all days.
        job.needs_only_latest = not needs_each_day or key in self._planning.selection.first_loads
        lacks_option_older = kind.may_need_older and not self._rules.older
        job.must_run_in_order = job.needs_only_latest or lacks_option_older
        job.is_build = job.needs_only_latest and job_links.is_written_build(self._table, key)
        return job

    async def _add_ticks(
        self, job: PlannedJob, inclusion: Inclusion, above: Sequence[PlannedJob], found: FoundTicks
    ) -> None:
        """Add a job's selected ticks, and those that the plan affects. Raises Refusal, BlobError, ValueError.

        A repair of the load of 3 March also takes the report of 3 March. A backfill follows its loads in that way only
        into a job with `schedule.after`. If it has selected the one tick of a build, it seeks no other tick of that
        job.
        """
        dbt = await self._dbt.examine(job.key, above)
        if dbt is not None and dbt.why_models_need_run:
            self._force_newest_tick(job, found, dbt.why_models_need_run)
        # It was included only for its dbt models, and these need no run.
        if inclusion is Inclusion.FOR_MODELS and not found.times():
            return
        upstreams = await self._prepare(job, {} if dbt is None else dbt.config)
        reader = upstreams.reader
        await self._dbt.read_builds_of(reader)
        is_backfill = self._rules.is_backfill
        runs_once_for_all_days = is_backfill and job.needs_only_latest and bool(found.selected)
        if runs_once_for_all_days:
            # With new input, it runs again even after a success.
            jobs_read = [upstream for upstream in above if reader.reads_job(upstream.key)]
            job.gets_backfilled_input = any(upstream.writing_ticks for upstream in jobs_read)
        elif inclusion is Inclusion.DOWNSTREAM or not is_backfill:
            await self._search.add_below(found, job, reader, above)  # the ticks that may read planned ones
        await self._ticks.add(job, upstreams, found)

    def _force_newest_tick(self, job: PlannedJob, found: FoundTicks, why: str) -> None:
        """Select the newest due tick of a dbt job whose models need a run, whatever the state of that tick."""
        newest_ms = self._planning.timeline(job.key).latest_ms(self._planning.finder.now_ms)
        if newest_ms is not None:
            job.why_models_need_run = why
            found.selected.add(newest_ms)

    async def _prepare(self, job: PlannedJob, config: Mapping[str, str]) -> Upstreams:
        """Prepare a run of the applied job with some more config, and return its upstream jobs.

        The plan keeps the windows of all these jobs, to name their days.
        """
        project, name = job.key
        row = self._catalog.job(project, name)
        blob = await self._catalog.job_blob(row)
        scope = self._scope(project, row.namespace)
        prepare = partial(self._runs.prepare_scheduled, scope, blob, again=self._rules.again, catalog=self._catalog)
        job.prepared = await prepare()
        job.applied_digest = job.prepared.digest
        if config:  # only dbt jobs get one: the models to refresh, or the days to load
            job.prepared = await prepare(config)
            refuse_old_plugins(job.prepared.bundle)
        upstreams = await upstreams_of(self._catalog, job.prepared.bundle, readers=self._readers)
        reader = upstreams.reader
        job.windows = reader.own
        self._plan.windows[job.key] = reader.own
        for key, link in {**reader.behind_builds, **reader.links}.items():
            if link.windows:
                self._plan.windows[key] = link.windows
        return upstreams

    def _leave_out_invalid(self, job: PlannedJob, selected: set[int], error: Exception) -> None:
        """List the selected ticks of a job as left out, because an error prevents any run of the job."""
        job.prepared = None
        job.windows = None
        job.ticks = {}
        # `--full-refresh` also concerns jobs without a selected tick, and only a note can show their error.
        if not selected and self._rules.full_refresh and self._planning.caller_may_run(job.key):
            self._plan.notes.append(f"{job.name} is left out, because the job cannot run: {error}")
        for tick_ms in sorted(selected):
            state = self._planning.planned_state(job.key, tick_ms)
            tick = PlannedTick(job.key, tick_ms, state, is_open=True)
            tick.exclusion = Exclusion(LeftOut.INVALID, f"the job cannot run: {error}")
            job.ticks[tick_ms] = tick
