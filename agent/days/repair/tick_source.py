"""What the leader reads from the applied jobs and the history when it starts the ticks of a repair."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Iterator, Sequence

from agent.days.reconciler.goal_ticks import InputsAt, TickInputs
from agent.days.repair.planning.dbt_jobs import wrong_days
from agent.days.repair.planning.model_work import corrected_tables
from agent.days.repair.reuse.inheritance import EarlierRuns, alarms_of
from agent.days.repair.reuse.kept_work import ONCE_SUCCESSFUL, repeats_task
from agent.days.repair.reuse.new_input import has_new_input
from agent.days.repair.reuse.partial_builds import NewRun, PartialBuilds
from agent.days.repair.reuse.tick_inputs import inputs_at
from agent.days.tables.ledgers import Ledgers
from agent.jobspec.batches import batch_bundle, cut
from agent.jobspec.bundle import encode
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.reads import Reader
from agent.jobspec.tables.dbt_models import Incremental
from agent.lineage import job_links
from agent.runtable import codec
from agent.runtable.commands import Inheritance, KeptInstance
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import FinishedRow, Initiator, InstanceState, Kept, Run
from agent.runtable.rows.replay_rows import ReplayJob
from agent.runtable.runs import past
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import begins_ms
from agent.runtable.ticks.tick_data import last_run
from agent.runtable.ticks.tick_record import state_of
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.submit.gates import upstreams_of


class RepairTickSource:
    """The leader's `TickSource`. It applies the rules of the plan again, to the table as it is at a tick's start."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._earlier = EarlierRuns(context, catalog)
        self._builds = PartialBuilds(context, catalog)

    def upstreams(self, key: JobKey) -> list[JobKey]:
        """Return the jobs on which a job depends."""
        return job_links.upstreams(self._context.replica.table, key)

    async def inputs_of(self, job: ReplayJob, *, backfill: bool) -> InputsAt:
        """Return a function that gives the inputs of any tick of a repair's job."""
        upstreams = await upstreams_of(self._catalog, await self._earlier.bundle(job.bundle))

        def inputs(tick_ms: int) -> Awaitable[TickInputs]:
            table = self._context.replica.table
            return inputs_at(table, self._catalog.readers(), upstreams, tick_ms, backfill=backfill)

        return inputs

    async def corrects_models(self, key: JobKey) -> bool:
        """Return whether a plain run of a job would correct some of its out-of-date dbt models."""
        standing = await Ledgers(self._context, self._catalog).of_job(key)
        return standing is not None and bool(corrected_tables(standing, full_refresh=False))

    async def reads_outdated_model(self, key: JobKey, reader: Reader, tick_ms: int, build: JobKey) -> bool:
        """Return whether a tick of the job `key` would read an out-of-date model of the dbt job `build`."""
        standing = await Ledgers(self._context, self._catalog).of_job(build)
        if standing is None or standing.mode is Incremental.SHOW:  # with `show`, models hold back no reader
            return False
        return any(wrong.affect(key, reader, tick_ms) for wrong in wrong_days(standing, standing.binding))

    async def batches(self, job: ReplayJob, ticks: Iterable[int]) -> Iterator[list[int]]:
        """Cut the planned ticks of a job into batches."""
        return cut(DataWindows.of(await self._earlier.bundle(job.bundle)), ticks, job.batch_size)

    async def store_batch(self, job: ReplayJob, ticks: Sequence[int]) -> str:
        """Put the bundle of a batch on a majority of disks, and return its hash."""
        bundle = batch_bundle(await self._earlier.bundle(job.bundle), ticks)
        (digest,) = await self._context.store([encode(bundle)])
        return digest

    async def inheritance(self, job: ReplayJob, tick_ms: int, above: TickInputs) -> Inheritance:
        """Return what the new run of a tick takes from its last run. Raises BlobError.

        That is the successful instances and their workspace, unless an input has changed since. A failed dbt task can
        also continue with its remaining models.
        """
        table = self._context.replica.table
        key = job.project, job.job
        run_id, row = last_run(table, *key, tick_ms)
        ended_index = row.index if isinstance(row, FinishedRow) else 0  # 0 = the table has no ended run
        state = state_of(table, *key, tick_ms)
        runs = await self._earlier.read([run_id])
        run = runs.get(run_id)
        notified_failures = () if run is None else alarms_of(run)  # a success of the new run resolves these
        initiator = _initiator_without_run(table, job, tick_ms) if run is None else run.initiator
        # Nothing is kept without a record of the run, or of a tick that has succeeded, even if it was marked as failed
        # since.
        if run is None or state in ONCE_SUCCESSFUL:
            repeats_successful_task = repeats_task(table, key, tick_ms, run, kept=())
            return Inheritance(run_id, ended_index, (), repeats_successful_task, notified_failures, initiator=initiator)

        bundle = await self._earlier.bundle(job.bundle)
        template = codec.run_of(job)
        plans = template.instances
        # The tick that it builds on with `depends_on_past`.
        own_past = past.as_input(table, *key, bundle.timeline.previous_ms(tick_ms))
        kept: tuple[KeptInstance, ...] = ()
        if not has_new_input(table, run, above, own_past):
            kept = await self._earlier.kept(run, bundle, plans)
        workspace = run.workspace if kept else None
        repeats_successful_task = repeats_task(table, key, tick_ms, run, kept, plans)
        kept_code = await self._earlier.kept_code(run, template, bundle, kept)
        kept += await self._continued_dbt_task(run, NewRun(bundle, plans, kept, above, own_past))
        return Inheritance(
            run_id, ended_index, kept, repeats_successful_task, notified_failures, workspace, kept_code, initiator
        )

    async def _continued_dbt_task(self, run: Run, new: NewRun) -> tuple[KeptInstance, ...]:
        """Return a failed dbt task as pending, with outputs that name the models to skip. Nothing if it builds all."""
        rebuild = await self._builds.of(run, new)
        if rebuild is None or rebuild.failed is None:  # no dbt task has failed, or it builds all models
            return ()
        (outputs,) = await self._context.store([rebuild.outputs])
        failed = rebuild.failed
        origin = Kept(run.id, outputs)
        continued = KeptInstance(
            failed.plan.name, InstanceState.PENDING, origin, read_index=failed.read_index, read_ms=failed.read_ms
        )
        return (continued,)


def _initiator_without_run(table: Table, job: ReplayJob, tick_ms: int) -> Initiator:
    """Return the initiator for a tick that has no run. Only a backfill can have asked for one before the schedule."""
    key = f"{job.project}/{job.job}"
    predates_schedule = key in table.rows.schedules and tick_ms <= begins_ms(table, key)
    return Initiator.BACKFILL if predates_schedule else Initiator.OTHER
