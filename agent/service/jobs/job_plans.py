"""What an apply would change: the differences between job files and the applied jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from enum import StrEnum
from itertools import groupby
from typing import Any, Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.data_windows import DataDays, data_of
from agent.jobspec.errors import as_forecast
from agent.jobspec.files.job_dump import plain_job
from agent.jobspec.files.project import runs_elsewhere
from agent.jobspec.instances import tasks_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.tables import dbt_models
from agent.leader.schedules.due_ticks import Upcoming
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Job, Role
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import ScheduleTerms
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, paused_dags
from agent.runtable.ticks.schedules import key_of
from agent.service import unused_state
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context, JobFile
from agent.service.file_changes import Comparison, changed_texts, values_of
from agent.service.hidden_files import reads_all_files
from agent.service.jobs.catalog import Catalog, check_name, parse_plugins
from agent.service.jobs.changes import Settings
from agent.service.jobs.code.changes import CodeChangeView
from agent.service.jobs.code.comparison import CodeComparison
from agent.service.jobs.deletions import refuse_replayed
from agent.service.jobs.dependency_plans import (
    DependencyPlanView,
    PlannedDependencyView,
    draft_of,
    pattern_changes,
    plan_dependencies,
    terms_in,
)
from agent.service.jobs.file_checks import dropped_files
from agent.service.jobs.job_checker import (
    JOBS_AT_A_TIME,
    CheckedFile,
    JobChecker,
    check_assets,
    parser_of,
    unstored_blobs,
)
from agent.service.jobs.job_validation import Scope, scope_of
from agent.service.jobs.models.applied import OldModelsView
from agent.service.jobs.models.changes import ChangedModelView, ModelChanges
from agent.service.jobs.name_owners import refuse_foreign_names
from agent.service.jobs.notes.followed_jobs import all_stranded
from agent.service.jobs.notes.moved_windows import MovedWindowView, moved_window
from agent.service.jobs.notes.pattern_changes import reload_warnings
from agent.service.jobs.notes.warning_plans import preview_of, with_warnings
from agent.service.jobs.old_defaults import NewDefaultView, by_default, changes_in, was_implied
from agent.service.jobs.plain_projects import choose_for_new_jobs
from agent.service.run_diff import NO_TEXT, unified
from agent.service.schedules.changes import ScheduleChangeView, planned_windows, schedule_changes, ticks_with_data
from agent.service.schedules.status import TickFinder
from agent.service.schedules.terms import terms_of
from agent.service.unused_state import UnusedStateView
from agent.store.errors import BlobError
from agent.util.pacing import paced
from agent.util.timestamps import moment
from prime._dbt_contract import LISTING

OF_PROJECT: Final = "of the project"  # the value of behavior.retry in a job that sets none
APPLIED: Final = "applied"
PLANNED: Final = "planned"
FILES_NAMED_MAX: Final = 20  # for each job: hundreds of jobs can share the changed folder


class Effect(StrEnum):
    """What an apply does to a job."""

    NEW = "new"
    CHANGED = "changed"
    UNCHANGED = "unchanged"


class PlannedValueView(msgspec.Struct, frozen=True):
    """A value that an apply would change. null means that there is none."""

    what: str
    before: Any
    after: Any


class NextTickChangeView(msgspec.Struct, frozen=True):
    """The next tick of a schedule before and after the apply, null if there is none or the schedule is disabled.

    - `before_data`, `after_data`: the days of their data; null without a window.
    """

    before: datetime | None
    after: datetime | None
    before_data: DataDays | None = None
    after_data: DataDays | None = None


class PlannedJobView(msgspec.Struct, frozen=True):
    """What an apply would change about a job.

    - `effect`: new, changed or unchanged.
    - `changes`: the values that differ, and as `files/PATH` the files of the key `files`.
    - `texts`: unified diffs of assets and of values with several lines.
    - `next_tick`: null if the schedule does not change.
    - `schedule`: what the change means for the job's ticks; null if it had no schedule, or they stay the same.
    - `renamed_to`: of a new job: the present name of a job that had this one's name; else null.
    - `dependencies`: those that its patterns would add or remove.
    - `ticks_with_data`: of a changed job with the same `revision`: the ticks that keep what its old code wrote.
    - `window`: null if its ticks keep their windows.
    - `outdated_models`: the dbt models that then need a full refresh.
    - `old_models`: those that then have old code, if this apply changes a macro or a parent of one. Else null.
    - `warnings`: about dbt models that keep old rows without being out of date, in this job or below it.
    - `draft`: for the plan of dependencies. Its content is not specified.
    - `preview`: opaque input for `planWarnings`.
    - `code`: how its code changes, also through a variable; null if the job is new or keeps its code.
    - `keeps_code`: it is applied, and its code stays the same.
    - `new_defaults`: how it will behave differently, because an earlier release has stored it.
    """

    name: str
    effect: str
    changes: list[PlannedValueView]
    texts: dict[str, str]
    next_tick: NextTickChangeView | None
    draft: bytes
    schedule: ScheduleChangeView | None = None
    renamed_to: str | None = None
    dependencies: list[PlannedDependencyView] = []
    ticks_with_data: int = 0
    window: MovedWindowView | None = None
    outdated_models: list[ChangedModelView] = []
    unused_state: list[UnusedStateView] = []
    code: CodeChangeView | None = None
    keeps_code: bool = False
    old_models: OldModelsView | None = None
    warnings: list[str] = []
    preview: bytes = b""
    new_defaults: list[NewDefaultView] = []


class JobPlans:
    """Compares job files with the applied jobs. It stores nothing."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._ticks = TickFinder()
        self._upcoming = Upcoming()

    async def plan(
        self,
        project: str,
        namespace: str,
        files: Sequence[JobFile],
        new_settings: Settings | None = None,
        *,
        plugins: Sequence[tuple[str, str]] = (),
        caller: Caller = ANONYMOUS,
    ) -> list[PlannedJobView]:
        """Return what applying these files to a namespace would change, in their order. The project can be new.

        new_settings, plugins: as in `Changes`, if the same apply replaces them.
        Raises Refusal: "spec_invalid" for files with errors, "too_large" for assets beyond their limits.
        """
        check_name(project)
        check_name(namespace)
        await asyncio.to_thread(check_assets, files)
        archives = self._catalog.archives
        received = await archives.receive(project, files, caller, store=False)
        comparison = Comparison(archives, received)
        planning = self._catalog.planning(project, new_settings, parse_plugins(plugins, 0)[0])
        code = planning.code_changes(
            project, await asyncio.to_thread(CodeComparison, self._context, archives, files, received)
        )
        settings = planning.settings(project)
        external = runs_elsewhere(settings.config) or planning.is_quiet(project)
        scope = scope_of(self._context, project, namespace, planning.plugins(project), settings)
        now = moment(self._context.now_ms())
        models = ModelChanges(self._context, self._catalog, project, Reach.of(caller.rights))
        plans: list[PlannedJobView] = []
        jobs: list[JobSpec] = []
        ignored = {path for file in files for path in file.ignored}
        parse = parser_of(self._catalog.table, project, files, caller)
        check = JobChecker(self._context, planning).file_check(project, namespace, files, received, parse)
        for first in range(0, len(files), JOBS_AT_A_TIME):
            batch = files[first : first + JOBS_AT_A_TIME]
            blobs, previews = await self._context.renderer.in_thread(project, _read, namespace, batch, check)
            jobs += (blob.job for blob in blobs)
            drafts = await self._context.renderer.in_thread(project, _drafts, scope, batch, blobs, now)
            rows = {blob.job.name: self._catalog.defined(project, blob.job.name) for blob in blobs}
            refuse_foreign_names(self._catalog.table, project, rows, caller.rights, Role.VIEWER)
            applied = await self._catalog.job_blobs([job for job in rows.values() if job is not None])
            for file, blob, draft, preview in zip(batch, blobs, drafts, previews, strict=True):
                before = rows[blob.job.name]
                effect, changes, texts = await self._compare(project, namespace, file, blob, before, applied)
                old = applied.get(before.spec) if before is not None else None
                edges = pattern_changes(project, old, blob)
                defaults = await changes_in(self._context, self._catalog, scope, old, blob, received) if old else []
                if old is not None:
                    changes += await _changed_files(comparison, old, blob)
                    reads_all = before is not None and reads_all_files(caller.rights, project, before.namespace)
                    texts |= await self._model_lines(project, comparison, old, blob, files, reads_all=reads_all)
                    effect = Effect.CHANGED if changes or edges or defaults else effect
                next_tick = await self._next_tick(project, blob, before, scope.presets, external=external)
                reloads = await reload_warnings(self._catalog, project, namespace, [blob], settings)
                warnings = [*reloads, *map(as_forecast, await dropped_files(comparison, ignored, blob, old))]
                plan = PlannedJobView(
                    blob.job.name,
                    effect,
                    changes,
                    texts,
                    next_tick,
                    draft,
                    dependencies=edges,
                    new_defaults=by_default({blob.job.name: defaults}),
                    preview=with_warnings(preview, warnings) if warnings else preview,
                )
                edit = await code.of_applied(before, old, blob, scope.variables, is_plan=True)
                if edit.difference is None:
                    plan = msgspec.structs.replace(plan, keeps_code=before is not None)
                else:
                    plan = msgspec.structs.replace(plan, code=await code.view(edit, Reach.of(caller.rights)))
                if effect is Effect.CHANGED or plan.code is not None:
                    sample = families.sample(self._catalog.table.rows, project, plan.name)
                    kept = ticks_with_data(self._catalog.table, project, sample, terms_of(project, blob.job))
                    effects = await models.planned(old, blob, file.assets.get(LISTING))
                    plan = msgspec.structs.replace(
                        plan,
                        ticks_with_data=kept,
                        outdated_models=effects.outdated,
                        old_models=effects.old,
                        warnings=[text for _key, text in effects.warnings],
                    )
                    await asyncio.sleep(0)  # a job can have thousands of ranges
                if old is not None:
                    now_ms = self._context.now_ms()
                    window = await moved_window(self._catalog, project, old.job, blob.job, scope.presets, now_ms)
                    unused = unused_state.of_change(self._catalog.table, project, old.job, blob.job)
                    plan = msgspec.structs.replace(plan, window=window, unused_state=unused)
                plans.append(plan)
        table = self._context.replica.table
        choose_for_new_jobs(table, project, jobs)
        changed = await schedule_changes(self._catalog, project, jobs, scope.presets, self._context.now_ms())
        return [
            msgspec.structs.replace(
                _with_change(plan, changed.get(plan.name)), renamed_to=_renamed(table, project, plan.name)
            )
            for plan in plans
        ]

    async def dependencies(
        self, project: str, drafts: Sequence[bytes], deleted: Collection[str] = (), reach: Reach = UNLIMITED
    ) -> DependencyPlanView:
        """Return the inferred dependencies that would begin or end, in all projects. Raises Refusal("invalid").

        drafts: those of the plans of all jobs to apply. deleted: the jobs that the same apply deletes.
        """
        check_name(project)
        table = self._context.replica.table
        plan = await plan_dependencies(table.rows, project, drafts, deleted, reach)
        found = [one for one in await paced(all_stranded(table, reach)) if one.job[0] == project]
        changed = {(project, name) for name in (*deleted, *await asyncio.to_thread(terms_in, drafts if found else ()))}
        warnings = [
            f"{one.job[1]} will not run: {one.cause.text}" for one in found if changed.isdisjoint((one.job, one.source))
        ]
        unused = []
        for name in sorted(reach.jobs_of(table, project).keys() & families.expanded(table.rows, project, deleted)):
            unused += unused_state.of_deletion(table, project, name)
        for name in sorted(reach.definitions_of(table, project).keys() & deleted if deleted else ()):
            try:
                refuse_replayed(table, project, name)
            except Refusal as refusal:
                warnings.append(f"the apply will be refused: {refusal.message}")
        return DependencyPlanView(plan.dependencies, [*plan.warnings, *warnings], unused_state=unused)

    async def _compare(
        self,
        project: str,
        namespace: str,
        file: JobFile,
        blob: JobBlob,
        row: Job | None,
        applied: Mapping[str, JobBlob],
    ) -> tuple[Effect, list[PlannedValueView], dict[str, str]]:
        """Return the `effect`, `changes` and `texts` of a job's plan."""
        if row is None:
            return Effect.NEW, [], {}
        if row.spec not in applied:  # its content is missing on all agents, and the apply brings it back
            return Effect.CHANGED, [], {}
        old = applied[row.spec]
        before = _facts(row.namespace, old)
        after = _facts(namespace, blob)
        changes = []
        texts = {}
        for key in sorted({*before, *after}):
            was = before.get(key)
            now = after.get(key)
            if was == now or (now is None and was_implied(old.job, key, was)):
                continue
            if any(isinstance(value, str) and "\n" in value for value in (was, now)):
                texts[key] = unified(str(was or ""), str(now or ""), APPLIED, PLANNED)
            else:
                changes.append(PlannedValueView(key, was, now))
        for path in sorted({*old.assets, *blob.assets}):
            if old.assets.get(path) != blob.assets.get(path):
                was = await self._text(old.assets.get(path))
                now = _text(file.assets.get(path))
                if diff := await self._context.renderer.in_thread(project, _asset_diff, path, was, now):
                    texts[f"assets/{path}"] = diff
                elif old.files == blob.files:
                    texts[f"assets/{path}"] = "(the models' checksums or descriptions differ)"
        return Effect.CHANGED if changes or texts else Effect.UNCHANGED, changes, texts

    async def _model_lines(
        self,
        project: str,
        comparison: Comparison,
        old: JobBlob,
        new: JobBlob,
        files: Sequence[JobFile],
        *,
        reads_all: bool,
    ) -> dict[str, str]:
        """Return the changed lines in the `files` of a dbt job. Other jobs can share a folder by the hundred."""
        if LISTING not in new.assets and not any(task.name == "dbt" for task in tasks_of(new.job).values()):
            return {}
        sides = (old.files or {}, new.files or {})
        in_thread = self._context.renderer.in_thread
        sent = {digest: data for file in files for digest, data in file.archives.items()}
        try:
            changes = await comparison.changes(*sides)
            texts = await changed_texts(self._catalog.archives, changes, *sides, sent, reads_all=reads_all)
        except BlobError:  # `_changed_files` reports it
            return {}
        return {name: await in_thread(project, unified, *pair, APPLIED, PLANNED) for name, pair in texts.items()}

    async def _text(self, digest: str | None) -> str:
        try:
            return _text(await self._context.load(digest) if digest is not None else None)
        except BlobError:
            return "(not available)"

    async def _next_tick(
        self,
        project: str,
        blob: JobBlob,
        applied: Job | None,
        presets: Mapping[str, Mapping[str, str]],
        *,
        external: bool,
    ) -> NextTickChangeView | None:
        """Return the next tick before and after the apply, None if the schedule does not change."""
        rows = self._context.replica.table.rows
        name = blob.job.name
        now_ms = self._context.now_ms()
        terms = terms_of(project, blob.job)
        row = rows.schedules.get(key_of(project, name))
        if applied is not None and row is not None:
            same = (row.terms.timetable, row.terms.obstacle, row.terms.after)
            if same == (terms.timetable, terms.obstacle, terms.after):
                return None
        elif not terms.scheduled:
            return None
        status = self._ticks.status(rows, project, families.sample(rows, project, name), now_ms)
        before_ms = None if status is None else status.due_ms or status.next_ms
        key = key_of(project, name)
        waits = blob.job.behavior.starts_disabled if applied is None else paused_dags.off_of(rows, key)
        after_ms = self._after_ms(rows, key, terms, applied, now_ms, off=external or bool(waits))
        before, after = (None if at_ms is None else moment(at_ms) for at_ms in (before_ms, after_ms))
        before_data = None if before_ms is None else data_of(await self._catalog.windows(project, name), before_ms)
        after_data = None if after_ms is None else data_of(planned_windows(project, blob.job, presets), after_ms)
        return NextTickChangeView(before, after, before_data, after_data)

    def _after_ms(
        self, rows: TableImage, key: str, terms: ScheduleTerms, applied: Job | None, now_ms: int, *, off: bool
    ) -> int | None:
        """Return the first tick that a schedule gives a run to after the apply, None if it is disabled or has ended.

        off: a new schedule begins disabled.
        """
        row = rows.schedules.get(key)
        timetable = terms.timetable
        if row is None:
            disabled = off or (applied is not None and bool(applied.interval))  # as in `runtable/ticks/schedules.py`
            from_start = timetable.catch_up and timetable.start_date
        else:
            disabled = row.off is not None
            from_start = ""
        if disabled or terms.obstacle:
            return None
        return self._upcoming.next_ms(timetable, 0 if from_start else now_ms)


def _with_change(plan: PlannedJobView, change: ScheduleChangeView | None) -> PlannedJobView:
    """Return a plan with the change of its schedule. The first incremental window begins at the last old tick."""
    tick = plan.next_tick
    if change is not None and tick is not None and tick.after == change.first_new_tick:
        tick = msgspec.structs.replace(tick, after_data=change.first_new_data)
    return msgspec.structs.replace(plan, schedule=change, next_tick=tick)


def _asset_diff(path: str, applied: str, planned: str) -> str:
    """Return the changed lines of an asset; "" if it only repeats changes of a dbt project's files."""
    before, after = (dbt_models.compared(path, text) for text in (applied, planned))
    return "" if before == after and path in dbt_models.ASSETS else unified(before, after, APPLIED, PLANNED)


async def _changed_files(comparison: Comparison, applied: JobBlob, planned: JobBlob) -> list[PlannedValueView]:
    try:
        changes = await comparison.changes(applied.files or {}, planned.files or {})
    except BlobError:
        return [PlannedValueView("files", "(not available)", "(local files)")]
    return [PlannedValueView(*value) for value in values_of(changes, FILES_NAMED_MAX)]


def _read(
    namespace: str, files: Sequence[JobFile], check: Callable[[JobFile], CheckedFile]
) -> tuple[list[JobBlob], list[bytes]]:
    """Return the jobs and their previews. Only a file that cannot be parsed raises Refusal("spec_invalid").

    Other errors become warnings, because a plan's exit code only tells whether anything would change.
    """
    checked = [check(file) for file in files]
    blobs = unstored_blobs(files, [result.parsed for result in checked])
    return blobs, [preview_of(namespace, file, result) for file, result in zip(files, checked, strict=True)]


def _drafts(scope: Scope, files: Sequence[JobFile], blobs: Sequence[JobBlob], now: datetime) -> list[bytes]:
    return [draft_of(scope, blob, file.assets, now) for file, blob in zip(files, blobs, strict=True)]


def _facts(namespace: str, blob: JobBlob) -> dict[str, Any]:
    """Return the values of a job by their keys. Where its file lies does not count."""
    patterns = blob.by_pattern or {}  # `pattern_changes` reports their matches
    written = (replace(one, job=patterns.get(one.job, one.job)) for one in blob.job.dependencies)
    dependencies = tuple(one for one, _same in groupby(written))
    facts = dict(_flat("", plain_job(replace(blob.job, dependencies=dependencies))))
    facts |= {f"assets/{path} executable": True for path in blob.executable}
    facts |= {"behavior.retry": OF_PROJECT} if blob.project_retry else {}
    return {"revision": 1, **facts, "namespace": namespace}


def _flat(key: str, value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the values of nested lists and mappings by keys such as `hooks[0].config.TABLE`."""
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from _flat(f"{key}.{name}" if key else name, inner)
    elif key == "schedule.times":  # by number, one new time would change all later ones
        yield key, "".join(f"{at}\n" for at in value)
    elif isinstance(value, list) and value:
        for number, inner in enumerate(value):
            yield from _flat(f"{key}[{number}]", inner)
    else:
        yield key, value


def _text(data: bytes | None) -> str:
    try:
        return (data or b"").decode()
    except UnicodeDecodeError:
        return NO_TEXT


def _renamed(table: Table, project: str, name: str) -> str | None:
    present = job_names.meant(table, key_of(project, name)).partition("/")[2]
    return None if present == name else present
