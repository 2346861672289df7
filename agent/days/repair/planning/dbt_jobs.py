"""The dbt jobs of a plan: the config of their runs, and the ticks that read their out-of-date models."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from agent.days.repair.planning.model_work import ModelAction, corrected_tables, work_of_run, work_without_run
from agent.days.repair.planning.plan import PlannedJob, PlannedTick
from agent.days.repair.planning.planning import Planning
from agent.days.tables.ledgers import Ledgers, corrections_by_refresh
from agent.jobspec.reads import Reader
from agent.jobspec.tables.dbt_models import Incremental
from agent.lineage import ledger_rows
from agent.lineage.corrections import has_days, spans_of_days
from agent.lineage.flag_parents import refresh_warnings
from agent.lineage.job_keys import relative_name
from agent.lineage.ledger_sources import can_have_ledger
from agent.lineage.origins import tables_by_cause
from agent.lineage.standing import Outdated, Standing
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.service.submit.selections import OLD_CODE_CONFIG, days_config, refresh_config
from agent.util.text import listed
from agent.util.time_sets import Periods, without


class WrongDays(NamedTuple):
    """Out-of-date models of a dbt job that lack the same days, and the jobs that read them or a table below."""

    job: JobKey
    days: Periods
    refreshable: bool
    readers: frozenset[JobKey]

    def are_read_by(self, key: JobKey, reader: Reader) -> bool:
        """Return whether a job reads these models, directly or through a further build."""
        return key in self.readers or not self.readers.isdisjoint(reader.builds)

    def affect(self, key: JobKey, reader: Reader, tick_ms: int) -> bool:
        """Return whether one tick of a job reads these models for a day that they lack."""
        return self.are_read_by(key, reader) and has_days(reader.own, tick_ms, self.days)


@dataclass(slots=True)
class PlannedDbtJob:
    """A dbt job with incremental models, as it will be when the loads of the plan have run.

    Attributes:
        in_request: the request selects it or writes one of its sources, so that `--full-refresh` applies to it.
        config: what its run gets in addition to the job's own.
        why_models_need_run: why its newest tick runs even if that is a fresh success; "" = it does not.
        corrected: what its planned run puts right.
        corrections: the same for the dbt jobs below it.
        remaining: what is still out of date after the plan, and holds back readers.
    """

    standing: Standing
    in_request: bool = False
    config: dict[str, str] = field(default_factory=dict)
    why_models_need_run: str = ""
    corrected: Sequence[WrongDays] = ()
    corrections: Sequence[ledger_rows.Correction] = ()
    remaining: Sequence[WrongDays] = ()


class DbtJobs:
    """The dbt jobs that one plan runs or reads. Its coroutines raise BlobError, Refusal and ValueError."""

    def __init__(self, planning: Planning, ledgers: Ledgers) -> None:
        self._planning = planning
        self._plan = planning.plan
        self._rules = planning.rules
        self._ledgers = ledgers
        self._dbt_jobs: dict[JobKey, PlannedDbtJob | None] = {}

    # -- the dbt job itself --------------------------------------------------------------------------------------------

    def is_in_request(self, key: JobKey, above: Sequence[PlannedJob]) -> bool:
        """Return whether a job may have incremental models, and the request selects it or writes one of its sources."""
        if not can_have_ledger(self._planning.table, key):
            return False
        selection = self._planning.selection
        is_named = key in selection.named_jobs or key in selection.named_ticks
        has_selected_models = key in selection.with_outdated_models or key in selection.with_old_models
        if is_named or selection.periods.get(key) or has_selected_models:
            return True
        return any(upstream.writing_ticks for upstream in above)  # the plan runs the task of an upstream tick

    async def examine(self, key: JobKey, above: Sequence[PlannedJob]) -> PlannedDbtJob | None:
        """Return what a run of a job must do after the planned jobs `above`; None = it has no incremental models."""
        if not can_have_ledger(self._planning.table, key):
            return None
        standing = await self._standing(key, above)  # which models will be out of date
        if standing is None:
            return None
        dbt_job = PlannedDbtJob(standing, self.is_in_request(key, above))
        self._dbt_jobs[key] = dbt_job
        days = self._backfilled_days(key, standing)
        if days is not None:  # a backfill gives its days to microbatch models
            dbt_job.standing = await self._standing(key, above, days) or standing
            dbt_job.config |= days_config(days)
            dbt_job.why_models_need_run = "its microbatch models process these days"
        # `--full-refresh` applies to this job, and some of its models need a refresh or batches.
        if self._rules.full_refresh and dbt_job.in_request and dbt_job.standing.refresh_ids:
            dbt_job.config |= refresh_config(dbt_job.standing.refresh_ids)
            causes = {outdated.cause for outdated in dbt_job.standing.mendable.values()}
            if causes:  # so even a fresh success must run again
                is_old_code = causes == {ledger_rows.OutdatedCause.OLD_CODE}
                dbt_job.why_models_need_run = (
                    "its models were built by old code" if is_old_code else "it has out-of-date models"
                )
            if self._takes_old_code(key):
                dbt_job.config |= OLD_CODE_CONFIG
        if self._takes_old_code(key):
            self._prepare_parents(dbt_job, above)
        return dbt_job

    def _prepare_parents(self, dbt_job: PlannedDbtJob, above: Sequence[PlannedJob]) -> None:
        """Let a job of `--old-code` build its changed views and tables, and warn of those in jobs outside the plan."""
        standing = dbt_job.standing
        if standing.awaits_build and not dbt_job.why_models_need_run:
            dbt_job.why_models_need_run = "its views and tables are rebuilt with the new code"
            dbt_job.config = refresh_config(()) | dbt_job.config  # with that config, the leader runs a fresh success
        running = {upstream.key for upstream in above if upstream.writing_ticks}
        flow = standing.job.listing.flow
        project, name = standing.job.key
        for build, inputs in standing.job.old_inputs.items():
            if build in running or flow.below(inputs).isdisjoint(standing.old_code):
                continue
            other = relative_name(project, build) if self._planning.caller_may_run(build) else "another dbt job"
            self._plan.warnings.append(
                f"models of {name} will keep old code, because their parents in {other} still have it; "
                "add that job to this command"
            )

    def corrects_models(self, key: JobKey) -> bool:
        """Return whether a planned run of a job would refresh models or add missing batches."""
        dbt_job = self._dbt_jobs.get(key)
        if dbt_job is None:  # it has no incremental models
            return False
        return bool(dbt_job.config or corrected_tables(dbt_job.standing, full_refresh=False))

    def note_corrected_models(self, job: PlannedJob) -> None:
        """Note which models of a dbt job will be right, now that the plan has decided whether the job runs."""
        dbt_job = self._dbt_jobs.get(job.key)
        if dbt_job is None:  # it has no incremental models
            return
        standing = dbt_job.standing
        is_refreshed = self._is_refreshed(job, dbt_job)
        corrected = corrected_tables(standing, full_refresh=is_refreshed) if job.writing_ticks else {}
        if corrected:
            dbt_job.corrections = corrections_by_refresh(standing, is_asked=is_refreshed)
        dbt_job.corrected = wrong_days(standing, corrected)
        remaining = {table: outdated for table, outdated in standing.binding.items() if table not in corrected}
        dbt_job.remaining = wrong_days(standing, remaining)

    def add_models_to_plan(self) -> None:
        """Enter the models of the caller's dbt jobs into the finished plan, with notes.

        For a job whose task runs, the plan shows what that run does for each model. For another, it shows the models
        that stay out of date. Jobs without incremental models, and those outside the request, are left out.
        """
        plan = self._plan
        now_ms = self._planning.finder.now_ms
        for key, dbt_job in self._dbt_jobs.items():
            if dbt_job is None or not dbt_job.in_request or not self._planning.caller_may_run(key):
                continue
            job = plan.jobs.get(key)
            if job is not None and any(tick.writes for tick in job.ticks.values()):
                plan.models[key] = list(
                    work_of_run(dbt_job.standing, now_ms, full_refresh=self._is_refreshed(job, dbt_job))
                )
                plan.notes += self._notes_on_readers(dbt_job)
                refreshed = [work.model.id for work in plan.models[key] if work.action is ModelAction.REFRESH]
                plan.warnings += refresh_warnings(dbt_job.standing.job.listing.graph.models, refreshed)
            else:
                plan.models[key] = list(work_without_run(dbt_job.standing))

    async def _standing(
        self, key: JobKey, above: Sequence[PlannedJob], days: ledger_rows.Backfill | None = None
    ) -> Standing | None:
        """Return which models of a dbt job will be out of date once the planned jobs `above` it have run.

        `days` are those that a backfill gives to its microbatch models. The result is None without incremental models.
        """
        loads = {}
        corrections = {}
        for upstream in above:
            if upstream.writing_ticks:
                loads[upstream.key] = [tick.tick_ms for tick in upstream.writing_ticks]
            dbt_job = self._dbt_jobs.get(upstream.key)
            if dbt_job is not None and dbt_job.corrections:
                corrections[upstream.key] = dbt_job.corrections
        with_old_code = self._takes_old_code(key)
        return await self._ledgers.of_job(
            key, loads=loads, corrections=corrections, backfill=days, with_old_code=with_old_code
        )

    def _takes_old_code(self, key: JobKey) -> bool:
        """Return whether the request selects a job with `--old-code --full-refresh`."""
        return self._rules.full_refresh and key in self._planning.selection.with_old_models

    def _backfilled_days(self, key: JobKey, standing: Standing) -> ledger_rows.Backfill | None:
        """Return the days of a backfill if a dbt job must be told to build them, or else None.

        A backfill of 3 March usually reaches a microbatch model through the load of 3 March. If no job writes the
        source of a model, there is no such load, and so the dbt run itself gets the days.
        """
        backfill = self._rules.backfill
        if backfill is None or not self._planning.selection.periods.get(key):  # no backfill selects the job
            return None
        # With `INCREMENTAL: show`, only `--full-refresh` adds batches.
        if standing.mode is Incremental.SHOW and not self._rules.full_refresh:
            return None
        windows = standing.job.reader.own  # of the dbt job; they give its time zone
        start_ms, end_ms = windows.period(backfill.first, backfill.last)
        past_period = (start_ms, min(end_ms, self._planning.finder.now_ms))
        days = ledger_rows.Backfill((past_period,), backfill.again)
        batches_by_table = standing.backfilled(days)
        return days if batches_by_table else None

    def _is_refreshed(self, job: PlannedJob, dbt_job: PlannedDbtJob) -> bool:
        """Return whether `--full-refresh` takes effect for a job. A run outside the plan does not have the option."""
        return self._rules.full_refresh and dbt_job.in_request and bool(job.ticks_to_run)

    def _notes_on_readers(self, dbt_job: PlannedDbtJob) -> Iterator[str]:
        """Name the readers that a backfill outdates without running them: other jobs, or other days than its own."""
        backfill = self._rules.backfill
        if backfill is None:
            return
        start_ms, end_ms = dbt_job.standing.job.reader.own.period(backfill.first, backfill.last)
        outdated: set[JobKey] = set()
        for wrong in dbt_job.corrected:  # each group of models that the run puts right
            has_known_days = bool(wrong.days)  # otherwise all its days were wrong
            is_within_backfill = has_known_days and not without(wrong.days, ((start_ms, end_ms),))
            if is_within_backfill:  # the readers in the plan run these days again
                outdated |= wrong.readers - self._plan.jobs.keys()
            else:
                outdated |= wrong.readers
        names = sorted(key[1] for key in outdated if self._planning.caller_may_run(key))
        if names:
            yield f"more days of {listed(names)} will become stale; run `prime repair --stale` afterwards"

    # -- its readers ---------------------------------------------------------------------------------------------------

    async def read_builds_of(self, reader: Reader) -> None:
        """Read the present state of the dbt jobs above a reader that are not in the plan."""
        for key in reader.builds:
            if key in self._dbt_jobs:
                continue
            standing = await self._ledgers.of_job(key)
            if standing is None:  # it has no incremental models
                self._dbt_jobs[key] = None
            else:
                # It does not run, so all its out-of-date models stay so.
                self._dbt_jobs[key] = PlannedDbtJob(standing, remaining=wrong_days(standing, standing.binding))

    def corrected_periods(self, key: JobKey, reader: Reader) -> list[Stretch]:
        """Return the periods of a job's ticks that have read what the plan corrects.

        If a refresh gives a model the late rows of March 3, that is the report of March 3. After new SQL it is all.
        """
        found: list[Stretch] = []
        for wrong in self._corrected_for(key, reader):
            for after_ms, through_ms in spans_of_days(reader.own, wrong.days, self._planning.finder.now_ms):
                found.append(Stretch(after_ms + 1, through_ms))
        return found

    def correcting_ticks(self, key: JobKey, reader: Reader, tick_ms: int) -> list[PlannedTick]:
        """Return the planned ticks of dbt jobs that correct rows which one tick of a job reads."""
        corrections = self._corrected_for(key, reader)
        jobs = {wrong.job for wrong in corrections if has_days(reader.own, tick_ms, wrong.days)}
        return [self._plan.jobs[job].writing_ticks[-1] for job in sorted(jobs)]

    def wrong_input(self, key: JobKey, reader: Reader, tick_ms: int) -> WrongDays | None:
        """Return models that a tick reads, and that will still be out of date after the plan.

        Those of a job with `INCREMENTAL: show` do not count, because they hold back no reader.
        """
        for dbt_job in self._above(reader):
            if dbt_job.standing.mode is Incremental.SHOW:
                continue
            for wrong in dbt_job.remaining:
                if wrong.affect(key, reader, tick_ms):
                    return wrong
        return None

    def would_refresh(self, key: JobKey) -> bool:
        """Return whether adding `--full-refresh` to the request would refresh a dbt job.

        It would not if the request has the option already, or excepts the job. The job must have incremental models,
        and the request must select it or write one of its sources.
        """
        dbt_job = self._dbt_jobs[key]
        if self._rules.full_refresh or key in self._planning.selection.excepted:
            return False
        return dbt_job is not None and dbt_job.in_request

    def _corrected_for(self, key: JobKey, reader: Reader) -> Iterator[WrongDays]:
        """Yield what the plan corrects among the models that a job reads."""
        for dbt_job in self._above(reader):
            yield from (wrong for wrong in dbt_job.corrected if wrong.are_read_by(key, reader))

    def _above(self, reader: Reader) -> Iterator[PlannedDbtJob]:
        """Yield the dbt jobs with incremental models among the builds that a job reads."""
        for key in reader.builds:
            dbt_job = self._dbt_jobs.get(key)
            if dbt_job is not None:
                yield dbt_job


def wrong_days(standing: Standing, tables: Mapping[str, Outdated]) -> list[WrongDays]:
    """Group some out-of-date models by the days that they lack, and find the readers of each group.

    Models that prime must not refresh form groups of their own, which come first.
    """
    groups = tables_by_cause({table: (outdated.refreshable, outdated.days) for table, outdated in tables.items()})
    return [
        WrongDays(standing.job.key, days, refreshable, frozenset(standing.readers(group)))
        for (refreshable, days), group in sorted(groups.items())
    ]
