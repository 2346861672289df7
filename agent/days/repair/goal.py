"""The goal of a repair: its plan in the form that the run table stores, as one or more replays."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.repair.planning.plan import Hold, PlannedJob, PlannedTick, RepairPlan, stretches
from agent.days.repair.selection.request import Rules
from agent.jobspec import bundle as bundles
from agent.lineage.job_keys import path_of, schedule_of
from agent.lineage.times import Tick
from agent.runtable import codec
from agent.runtable.commands import CreateRepair
from agent.runtable.rows.replay_rows import (
    JOBS_BYTES_MAX,
    JOBS_MAX,
    REPAIR_STRETCHES_MAX,
    BackfillTerms,
    RepairTerms,
    ReplayJob,
    ReplayPlan,
)
from agent.runtable.rows.tick_rows import TickState
from agent.service.auth.caller import Caller
from agent.service.context import Context, new_id, refuse_large
from agent.service.replays.plans import replay_job, run_template
from agent.service.submit.selections import check_refresh
from agent.util import ids
from agent.util.pacing import in_slices
from prime._dbt_contract import REFRESH


class _GoalJob(NamedTuple):
    """One job, as the plan has it and as a replay stores it."""

    planned: PlannedJob
    stored: ReplayJob


class GoalWriter:
    """Turns the plans of one request into commands.

    Args:
        blank: the command with the request's caller, key and reason, and without a plan.
        parallel: how many runs of a replay may be unfinished at once.
    """

    def __init__(self, context: Context, caller: Caller, blank: CreateRepair, rules: Rules, parallel: int) -> None:
        self._context = context
        self._caller = caller
        self._blank = blank
        self._rules = rules
        self._parallel = parallel

    def was_accepted(self) -> bool:
        """Return whether the table has a request with the same key, so that the command would be a duplicate."""
        return self._blank.request in self._context.replica.table.rows.requests

    async def command(self, plan: RepairPlan, finder: OpenTickFinder) -> CreateRepair:
        """Store what the runs of a plan need, and return the command that starts it. Raises Refusal."""
        planned = [job for job in plan.jobs.values() if any(tick.in_goal for tick in job.ticks.values())]
        self._check_refreshes(planned)
        jobs = [_GoalJob(job, self._replay_job(job)) async for job in in_slices(planned)]
        batches = list(_batches(jobs))  # a large repair is stored as several replays
        terms = self._shared_terms(plan, len(batches))
        replays = tuple(self._replay_plan(batch, terms, plan, finder) for batch in batches)
        # The waiting runs of left-out ticks that must not start.
        runs_to_end = tuple(tick.run_id for tick in plan.left_out if tick.hold is Hold.END_RUN)
        command = replace(self._blank, time_ms=self._context.now_ms(), plans=replays, ends=runs_to_end)
        command = replace(command, added=tuple(plan.added))
        refuse_large(command, "repair fewer jobs at once")
        await self._store_bundles(planned)
        return command

    def _check_refreshes(self, jobs: Sequence[PlannedJob]) -> None:
        """Raise Refusal("not_allowed") unless the caller is a user of each job whose models the request refreshes."""
        for job in jobs:
            assert job.prepared is not None
            bundle = job.prepared.bundle
            # The plan has added the config that names these models.
            if job.ticks_to_run and REFRESH in bundle.overrides:
                check_refresh(self._caller, bundle.project, bundle.namespace)

    def _replay_job(self, job: PlannedJob) -> ReplayJob:
        """Return a job as a replay stores it: its ticks, the model for their runs, and how many may run at once."""
        prepared = job.prepared
        assert prepared is not None
        ticks = [tick for tick in job.ticks.values() if tick.in_goal]
        run = run_template(self._context, self._caller, prepared, prepared.plans)
        one_by_one = job.must_run_in_order or run.depends_on_past
        periods = tuple(stretches(prepared.bundle.timeline, ticks))
        return replace(
            replay_job(prepared.bundle, periods),
            run=codec.encode(run),
            bundle=prepared.digest,
            total=len(ticks),
            at_once=1 if one_by_one else prepared.ticks_at_once,
            batch_size=job.batch_size,
        )

    def _shared_terms(self, plan: RepairPlan, replay_count: int) -> RepairTerms:
        """Return the terms that all replays of the repair share, with a new id for each replay."""
        replay_ids = tuple(f"{ids.REPLAY}{new_id()}" for _ in range(replay_count))
        terms = RepairTerms(replay_ids, plan.index, self._rules.stale, automatic=self._rules.automatic)
        days = self._rules.backfill
        if days is None:  # a repair, not a backfill
            return terms
        backfill = BackfillTerms(days.first.isoformat(), days.last.isoformat(), days.again)
        return replace(terms, backfill=backfill, excluded=tuple(self._excluded_followers(plan)))

    def _excluded_followers(self, plan: RepairPlan) -> Iterator[str]:
        """Yield the excepted jobs with `schedule.after`. The backfill leaves their days missing."""
        table = self._context.replica.table
        for key in sorted(plan.excepted):
            schedule = schedule_of(table, key)
            if schedule is not None and schedule.terms.after:
                yield path_of(key)

    def _replay_plan(
        self, batch: Sequence[_GoalJob], shared: RepairTerms, plan: RepairPlan, finder: OpenTickFinder
    ) -> ReplayPlan:
        """Return the replay for some jobs. Its terms tell the leader what the plan has decided about jobs and ticks."""
        jobs = [job.planned for job in batch]
        terms = replace(
            shared,
            ordered=_jobs_where(jobs, lambda job: job.must_run_in_order),
            latest=_jobs_where(jobs, lambda job: job.needs_only_latest),
            builds=_jobs_where(jobs, lambda job: job.is_build),
            awaited=_jobs_where(jobs, lambda job: job.delays_schedule),
            withheld=_ticks_where(jobs, lambda tick: tick.hold is Hold.WITHHOLD),  # these get no run at all
            dismissed=_ticks_where(jobs, lambda tick: _runs_although_dismissed(tick, finder)),
            again=_ticks_where(jobs, lambda tick: _runs_although_fresh(tick, plan)),
        )
        if terms.stale:  # with `--stale`, the leader starts no tick on stale input unless it is listed here
            terms = replace(terms, ends_stale=_ticks_where(jobs, lambda tick: tick.runs and tick.ends_stale))
        return ReplayPlan(tuple(job.stored for job in batch), parallel=self._parallel, gated=True, repair=terms)

    async def _store_bundles(self, jobs: Sequence[PlannedJob]) -> None:
        """Put the bundles of some jobs, with their assets and files, on a majority of disks."""
        of_jobs = [job.prepared.bundle for job in jobs if job.prepared is not None]
        blobs = {digest for bundle in of_jobs for digest in bundle.blobs}
        encoded = [bundles.encode(bundle) async for bundle in in_slices(of_jobs)]
        await self._context.store(encoded, also=blobs)


def repair_id_of(command: CreateRepair) -> str:
    """Return the id of the repair that a command would create, or "" if the command has no ticks."""
    if not command.plans:
        return ""
    terms = command.plans[0].repair
    assert terms is not None
    return terms.parts[0]


def _batches(jobs: Sequence[_GoalJob]) -> Iterator[list[_GoalJob]]:
    """Split jobs, in their order, into lists that each fit into one replay."""
    batch: list[_GoalJob] = []
    size_bytes = 0
    stretch_count = 0
    for job in jobs:
        size_bytes += len(job.stored.run)
        stretch_count += len(job.stored.stretches)
        is_too_large = size_bytes > JOBS_BYTES_MAX or stretch_count > REPAIR_STRETCHES_MAX
        is_full = is_too_large or len(batch) == JOBS_MAX
        if batch and is_full:
            yield batch
            batch = []
            size_bytes = len(job.stored.run)
            stretch_count = len(job.stored.stretches)
        batch.append(job)
    if batch:
        yield batch


def _jobs_where(jobs: Sequence[PlannedJob], condition: Callable[[PlannedJob], bool]) -> tuple[int, ...]:
    """Return the positions of the jobs that meet a condition."""
    return tuple(position for position, job in enumerate(jobs) if condition(job))


def _ticks_where(jobs: Sequence[PlannedJob], condition: Callable[[PlannedTick], bool]) -> tuple[tuple[int, int], ...]:
    """Return the ticks that meet a condition, each as the position of its job and its time."""
    found: list[tuple[int, int]] = []
    for position, job in enumerate(jobs):
        found += ((position, tick.tick_ms) for tick in job.ticks.values() if condition(tick))
    return tuple(found)


def _runs_although_fresh(tick: PlannedTick, plan: RepairPlan) -> bool:
    """Return whether the plan runs a success that is not stale, such as a doubtful one."""
    return tick.runs and Tick(*tick.key, tick.tick_ms) in plan.fresh_reruns


def _runs_although_dismissed(tick: PlannedTick, finder: OpenTickFinder) -> bool:
    """Return whether the plan runs a missing tick that an operator had dismissed before."""
    if not tick.runs or tick.state is TickState.STALE:
        return False
    return finder.records.is_dismissed(tick.path, tick.tick_ms)
