"""What an apply checks between jobs so that late rows reach all readers (docs/design/repairs.md)."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import timing_bundle
from agent.jobspec.checks.batch_checks import batch_window_problems
from agent.jobspec.checks.compare_checks import compare_window_problems
from agent.jobspec.checks.lookback_checks import is_rolling, lookback_problems
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.instances import tasks_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.lookback import DAY_MS
from agent.jobspec.render.compile import spec_file
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import EXEMPTION_KEY, Incremental, Model
from agent.jobspec.timeline import BEGINNING_MS
from agent.leader.schedules.timelines import FOLLOWED_MAX
from agent.lineage import job_links
from agent.lineage.compared_jobs import compares_data
from agent.lineage.job_keys import applied_job, job_of, schedule_of
from agent.lineage.listing import Listing, identity
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.schedule_rows import OnStale, ScheduleTerms
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dependencies import relative_name
from agent.service.jobs.job_validation import placed, warning_at
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.text import listed
from prime._dbt_contract import LISTING

_BATCH_MS: Final = {"hour": DAY_MS // 24, "day": DAY_MS, "month": 28 * DAY_MS, "year": 365 * DAY_MS}


async def follower_window_problems(
    table: Table, project: str, blobs: Sequence[JobBlob], with_ticks: Callable[[str, JobBlob], Awaitable[JobBlob]]
) -> list[Problem]:
    """Return the problems with the windows of jobs with `after`, which have another job's ticks.

    That job is among the `blobs` of this apply, or else `with_ticks` finds it among the applied ones.
    """
    by_name = {blob.job.name: blob for blob in blobs}
    presets = table.rows.projects.get(project, Project()).presets
    followers = [blob for blob in blobs if blob.job.schedule.after and _needs_own_windows(blob)]
    problems: list[Problem] = []
    async for blob in in_slices(followers):
        first = blob
        for _ in range(FOLLOWED_MAX):
            first = by_name.get(first.job.schedule.after.removeprefix(f"{project}/"), first)
        first = await with_ticks(project, first)
        bundle = timing_bundle(replace(blob.job, schedule=first.job.schedule), project, "", presets)
        problems += placed(lookback_problems(bundle, spec_file(blob.job)), blob)
        problems += placed(batch_window_problems(bundle, spec_file(blob.job)), blob)
        problems += placed(compare_window_problems(bundle, spec_file(blob.job)), blob)
    return problems


def _needs_own_windows(blob: JobBlob) -> bool:
    """Return whether a job has a key under which the windows of its ticks must not overlap."""
    behavior = blob.job.behavior
    return bool(behavior.lookback or behavior.compare_data or behavior.batch_size)


class LateRows:
    """The warnings about readers that would miss late rows, after an apply.

    Args:
        applied: the jobs of the apply, by name. A warning needs the load or the reader among them.
    """

    def __init__(self, catalog: Catalog, project: str, applied: Mapping[str, JobBlob]) -> None:
        self._catalog = catalog
        self._table = catalog.table
        self._project = project
        self._applied = {(project, name): blob for name, blob in applied.items()}

    async def warnings(self, reach: Reach) -> tuple[Problem, ...]:
        """Return the warnings about the readers that the caller may see."""
        found: list[Problem] = []
        load_of = await self._loads_above()
        async for reader, load in in_slices(load_of.items()):
            is_concerned = reader in self._applied or load in self._applied
            if is_concerned and reach.has_job(self._table, reader):
                with suppress(BlobError, ValueError):  # a lost spec and a wrong listing have their own messages
                    found += await self._below_lookback(reader, load, load_of)
        async for reader in in_slices(self._applied):
            with suppress(Refusal, BlobError, ValueError):  # so has a wrong window
                found += await self._below_rolling_loads(reader, reach)
        async for build, applied in in_slices((await self._builds_nearby()).items()):
            if reach.has_job(self._table, build):
                with suppress(BlobError):
                    found += await self._of_build_between(build, applied)
        return tuple(found)

    # -- below a lookback ----------------------------------------------------------------------------------------------

    async def _loads_above(self) -> dict[JobKey, JobKey]:
        """Map each job whose ticks a lookback outdates each night to one job with that key, preferably of this apply.

        Below a job with `compare_data`, ticks stay stale only if rows have really arrived late.
        """
        schedules = self._table.rows.schedules
        loads = [job_of(path) for path, schedule in schedules.items() if schedule.terms.lookback_ms]
        loads.sort(key=lambda load: load not in self._applied)
        found: dict[JobKey, JobKey] = {}
        async for load in in_slices(filter(self._terms, loads)):
            found[load] = load
            queue = [load]
            for job in queue:  # grows in the loop
                if compares_data(self._table, job):
                    continue
                for reader in job_links.downstreams(self._table, job):
                    if reader not in found and self._turns_stale(reader):
                        found[reader] = load
                        queue.append(reader)
        return found

    async def _below_lookback(self, reader: JobKey, load: JobKey, changing: Mapping[JobKey, JobKey]) -> list[Problem]:
        """Return the warnings about a reader of a load with `lookback`. `changing` has all jobs with late rows."""
        row = applied_job(self._table, reader)
        if row is None or reader == load:
            return []
        blob = self._applied.get(reader) or await self._catalog.job_blob(row)
        behavior = blob.job.behavior
        cause = f"the lookback of {self._name(load)}"
        texts = []
        if not (behavior.on_stale or behavior.lookback or self._is_built_for_readers(reader)):
            texts.append(
                f"{cause} makes past days of {self._name(reader)} stale on every run; in that job, set "
                "`behavior.on_stale: run` to rerun them, or `ignore` to keep their results. "
                f"With `compare_data` in {self._name(load)}, only days with late rows stay stale"
            )
        if models := await self._late_models(reader, blob, changing):
            texts.append(
                f"{listed(models)} in {self._name(reader)} will miss the late rows that {self._name(load)} fetches; "
                f"set `compare_data` in {self._name(load)} so that only rows that actually arrive late need a repair. "
                "To pick them up without a repair, make each model microbatch with the config `INCREMENTAL: repair`, "
                f"give it `meta: {{{EXEMPTION_KEY}: {self._lookback_of(load)}}}` if it already looks back that far, "
                "or set `INCREMENTAL: refresh`"
            )
        if reader in self._applied:
            return [self._warning(reader, "behavior", text) for text in texts]
        return [self._warning(load, "behavior.lookback", text) for text in texts]

    def _lookback_of(self, load: JobKey) -> str:
        """Return the lookback of a load as a period in whole days or hours, such as `3d`."""
        lookback_ms = self._table.rows.schedules["/".join(load)].terms.lookback_ms
        days, rest_ms = divmod(lookback_ms, DAY_MS)
        return f"{math.ceil(lookback_ms / _BATCH_MS['hour'])}h" if rest_ms else f"{days}d"

    def _is_built_for_readers(self, key: JobKey) -> bool:
        """Return whether a job is a written build that runs without a key, because a reader has `on_stale: run`."""
        if not job_links.is_written_build(self._table, key):
            return False
        readers = job_links.across_builds(self._table, key, job_links.downstreams)
        return any(map(self._runs_when_stale, readers))

    async def _late_models(self, key: JobKey, blob: JobBlob, changing: Mapping[JobKey, JobKey]) -> list[str]:
        """Return the names of a dbt job's models that would miss the late rows of the `changing` jobs."""
        digest = dbt_models.assets_of(blob.job, blob.assets).get(LISTING)
        if digest is None or not job_links.is_written_build(self._table, key):
            return []
        project, _name = key
        listing = Listing(project, dbt_models.decode(await self._catalog.load(digest)))
        flow = listing.flow
        sources: set[str] = set()
        for upstream in job_links.upstreams(self._table, key):
            if upstream in changing and not compares_data(self._table, upstream):
                written = map(identity, job_links.written_by(self._table, upstream))
                sources |= flow.entrances.intersection(written) or flow.entrances  # unknown tables can be any
        lookback_ms = self._table.rows.schedules["/".join(changing[key])].terms.lookback_ms
        mode = dbt_models.mode_of_job(blob.job)
        models = [flow.incremental[table] for table in flow.below(sources) & flow.incremental.keys()]
        return sorted(model.name for model in models if _misses_late_rows(model, mode, lookback_ms))

    # -- a build between two jobs with `on_stale: run` -----------------------------------------------------------------

    async def _builds_nearby(self) -> dict[JobKey, JobKey]:
        """Map the written builds that this apply concerns to a job of the apply, if possible to themselves."""
        found: dict[JobKey, JobKey] = {}
        async for key in in_slices(self._applied):
            found[key] = key
            if not self._runs_when_stale(key):
                continue
            for direction in (job_links.upstreams, job_links.downstreams):
                for neighbour in job_links.across_builds(self._table, key, direction):
                    found.setdefault(neighbour, key)
        return {key: applied for key, applied in found.items() if job_links.is_written_build(self._table, key)}

    async def _of_build_between(self, build: JobKey, applied: JobKey) -> list[Problem]:
        """Return a warning at the job `applied` if automatic repairs need a build whose spec speaks against that."""
        terms = self._terms(build)
        if terms is None or terms.has_state:
            return []
        sources = job_links.across_builds(self._table, build, job_links.upstreams)
        if not any(map(self._runs_when_stale, sources)) or not self._is_built_for_readers(build):
            return []

        project, name = build
        blob = self._applied.get(build) or await self._catalog.job_blob(self._table.rows.jobs[project][name])
        if terms.on_stale is OnStale.IGNORE:
            effect = (
                "its `on_stale: ignore` leaves its downstream jobs stale after every upstream change; "
                "remove that key, or give its downstream jobs `on_stale: wait` or `ignore`"
            )
        elif any(task.approval for task in tasks_of(blob.job).values()):
            effect = (
                "each automatic repair can rerun it and request approval again; "
                "remove the approval, or give its downstream jobs `on_stale: wait`"
            )
        elif terms.on_stale is OnStale.WAIT and blob.job.behavior.on_stale:  # the user has written the default
            effect = (
                "it can rerun automatically despite its `on_stale: wait`; "
                "remove that key, or give its downstream jobs `on_stale: wait` too"
            )
        else:
            return []
        place = "between two jobs that repair themselves (`on_stale: run` or `lookback`)"
        text = f"{self._name(build)} rebuilds all its data {place}, so {effect}"
        return [self._warning(applied, "behavior", text)]

    # -- below a rolling window ----------------------------------------------------------------------------------------

    async def _below_rolling_loads(self, reader: JobKey, reach: Reach) -> list[Problem]:
        """Return a warning for each load that fetches days again which this reader never reads again.

        A daily load with a window of three days rewrites 3 March on 6 March. The report of 3 March stays as it was.
        """
        if not self._turns_stale(reader):
            return []
        found = []
        for load in job_links.across_builds(self._table, reader, job_links.upstreams):
            has_upstreams = bool(self._table.graph.upstreams(load))  # it is then a rolling sum, and no load
            if has_upstreams or not reach.has_job(self._table, load):
                continue
            loaded = await self._catalog.windows_of(load)
            if loaded is None or not is_rolling(loaded):
                continue
            own = await self._catalog.windows_of(reader)
            if own is not None and _is_shorter(own, loaded):
                text = (
                    f"the windows of {self._name(load)} overlap, so it loads late rows for days that "
                    f"{self._name(reader)} never rereads; give the upstream job a one-tick window with "
                    "`behavior.lookback`, and this job `behavior.on_stale: run`"
                )
                found.append(self._warning(reader, "task.window", text))
        return found

    # -- helpers -------------------------------------------------------------------------------------------------------

    def _terms(self, key: JobKey) -> ScheduleTerms | None:
        """Return the terms of an applied job's schedule, or None if it has none."""
        schedule = schedule_of(self._table, key)
        if schedule is None or not applied_job(self._table, key):
            return None
        return schedule.terms if schedule.terms.scheduled else None

    def _runs_when_stale(self, key: JobKey) -> bool:
        """Return whether an applied job has `on_stale: run` or a `lookback`."""
        terms = self._terms(key)
        return terms is not None and terms.on_stale is OnStale.RUN

    def _turns_stale(self, key: JobKey) -> bool:
        """Return whether a job has ticks that become stale when their input changes."""
        terms = self._terms(key)
        if terms is None or terms.has_state:
            return False
        return terms.on_stale is not OnStale.IGNORE

    def _name(self, key: JobKey) -> str:
        return relative_name(self._project, key)

    def _warning(self, job: JobKey, key: str, text: str) -> Problem:
        """Return a warning at a key in the file of a job of this apply."""
        return warning_at(self._applied[job], key, text)


def _misses_late_rows(model: Model, mode: Incremental, lookback_ms: int) -> bool:
    """Return whether an incremental model would be out of date after the reloads of a source with this lookback."""
    if model.kind == dbt_models.MICROBATCH:
        own_lookback_ms = model.batching.lookback * _BATCH_MS[model.batching.size]
        return mode is Incremental.SHOW and own_lookback_ms <= lookback_ms
    is_refreshed = mode is Incremental.REFRESH and model.full_refresh is not False
    looks_back_enough = (model.looks_back or timedelta(0)) >= timedelta(milliseconds=lookback_ms)
    return not (model.handles_late_rows or looks_back_enough or is_refreshed)


def _is_shorter(reader: DataWindows, load: DataWindows) -> bool:
    """Return whether a reader needs each of its windows, and these are clearly shorter than those of a load."""
    if reader.latest or not reader.has_length:
        return False
    return 0 < _length_ms(reader) < 0.9 * _length_ms(load)  # days and months differ a little


def _length_ms(windows: DataWindows) -> int:
    """Return the length of the window of a job's first tick, or 0 if it has no tick."""
    tick_ms = windows.timeline.next_ms(BEGINNING_MS)
    if tick_ms is None:
        return 0
    start_ms, end_ms = windows.at(tick_ms)
    return end_ms - start_ms
