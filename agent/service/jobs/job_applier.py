"""The use case that applies settings, plugins and jobs, and deletes jobs (docs/design/deployments.md)."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial
from typing import Any

import msgspec
from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.watchers import SUFFIX
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.handlers.deployments import QUIET
from agent.runtable.rows.catalog_rows import (
    Role,
)
from agent.runtable.rows.deployment_rows import Deployments
from agent.runtable.table import Table
from agent.service import family_hints, unused_state
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import Reach
from agent.service.context import Accepted, Context, JobFile, retry_on
from agent.service.jobs import generated_watchers, later_runs, sources
from agent.service.jobs.catalog import Catalog, check_name, check_settings, parse_plugins
from agent.service.jobs.changes import Changes, Settings
from agent.service.jobs.code.changes import variables_in
from agent.service.jobs.dag_datings import ending_datings
from agent.service.jobs.deletions import Deletion, prepare_deletion
from agent.service.jobs.environments import environment_of
from agent.service.jobs.file_checks import keep_unchanged, refuse_dropped_files
from agent.service.jobs.foreign_jobs import own_jobs, refuse_foreign_users
from agent.service.jobs.job_checker import CheckedJobs, JobChecker
from agent.service.jobs.job_commands import JobRows, Seen, job_row, put_command, store_jobs
from agent.service.jobs.job_validation import scope_of
from agent.service.jobs.models.changes import ModelChanges
from agent.service.jobs.name_owners import refuse_foreign_names, refuse_other_namespace
from agent.service.jobs.newer_keys import refuse_newer_keys
from agent.service.jobs.notes.batch_readers import BatchReaders
from agent.service.jobs.notes.deployment import Deployment, Replaced
from agent.service.jobs.notes.followed_jobs import follower_notes
from agent.service.jobs.notes.job_warnings import cross_job_warnings, edit_warnings
from agent.service.jobs.notes.memory_notes import memory_notes
from agent.service.jobs.notes.pattern_changes import reload_warnings
from agent.service.jobs.notes.schedule_notes import Before, schedule_notes, schedules_before
from agent.service.jobs.notes.volume_notes import volume_notes
from agent.service.jobs.notes.waiting_runs import continuous_notes, waiting_notes
from agent.service.jobs.old_defaults import OldDefaults
from agent.service.jobs.plain_projects import choose_for_new_jobs
from agent.service.jobs.skipped_jobs import refuse_skipped_readers
from agent.service.jobs.unchanged_jobs import kept_warnings
from agent.service.jobs.undo import Undo, flattened
from agent.service.pools import size_notes
from agent.service.queries import Queries
from agent.service.schedules.changes import ScheduleChangeView, schedule_changes
from agent.service.schedules.status import TickFinder
from agent.service.schedules.terms import terms_of
from agent.service.unused_state import UnusedStateView
from agent.util.pacing import in_slices
from agent.util.stamps import Stamp


class JobApplier:
    """The changes of a project's settings, plugins and jobs. `Catalog` reads them."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self.context = context
        self.catalog = catalog
        self.queries = queries
        self.old_defaults = OldDefaults(context, catalog)
        self.ticks = TickFinder()

    async def deploy(self, project: str, changes: Changes, caller: Caller = ANONYMOUS) -> Accepted:
        """Make all changes of one apply, or none. The caller's roles must have been checked.

        Raises Refusal: "spec_invalid" with every problem of every file, "too_large" for assets beyond their limits,
        "jobs_changed" if one of `unchanged` is not, "new_defaults" if `accept_defaults` is needed.
        """
        for name in (project, *changes.namespaces()):
            check_name(name)
        return await retry_on("deployed_meanwhile", lambda: Apply(self, project, caller).carry_out(changes))

    async def put_jobs(
        self, project: str, namespace: str, files: Sequence[JobFile], caller: Caller = ANONYMOUS, **options: Any
    ) -> Accepted:
        """Apply jobs of one namespace. options: further fields of `Changes`."""
        return await self.deploy(project, Changes(files={namespace: files}, **options), caller)

    async def delete_job(
        self, project: str, namespace: str, name: str, caller: Caller = ANONYMOUS, *, is_recorded: bool | None = None
    ) -> Accepted:
        """Delete a job. Its history is kept. is_recorded: as in `Changes`."""
        self.catalog.definition(project, name)
        done = await self.deploy(project, Changes(deleted={name: namespace}, is_recorded=is_recorded), caller)
        return dataclasses.replace(done, names=(name,), notes=done.deleted.get(name, ()))


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class _Jobs:
    """The jobs of an apply just before they are proposed, and what its report needs from that moment.

    Attributes:
        stored: `rows` with the generated watchers.
        changed: the applied jobs that get another spec.
        edited: those, the new jobs and the moved ones.
        old_blobs: the content that they had, by `Job.spec`.
        closed: from `BatchReaders.closed_ticks`.
    """

    command: c.PutScheduledJobs
    rows: JobRows
    stored: JobRows
    changed: dict[str, JobBlob]
    edited: list[str]
    old_blobs: dict[str, JobBlob]
    replaced: Replaced
    schedules_before: Before
    schedule_changes: Mapping[str, ScheduleChangeView]
    closed: Mapping[str, tuple[c.SeenTicks, ...]]
    unused: list[UnusedStateView]
    warnings: list[Problem]
    file_notes: tuple[str, ...]
    code_notes: tuple[str, ...]
    grouped_code_notes: tuple[str, ...] | None
    watcher_notes: tuple[str, ...]


class Apply:
    """One try of an apply. Create it before anything reads the project."""

    def __init__(self, applier: JobApplier, project: str, caller: Caller) -> None:
        self._applier = applier
        self._context = applier.context
        self._catalog = applier.catalog
        self._project = project
        self._caller = caller
        self._reach = Reach.of(caller.rights)
        self._seen = Seen.of(self._table, project)

    @property
    def _table(self) -> Table:
        return self._context.replica.table

    async def carry_out(self, changes: Changes) -> Accepted:
        """Check everything, and then propose one command. Raises Refusal, as `JobApplier.deploy` says."""
        context, project, caller = self._context, self._project, self._caller
        settings = changes.settings or (None if project in self._catalog.projects() else Settings())
        check_settings(project, settings or Settings())
        schedules = self._new_schedules(settings)
        plugins, warnings = parse_plugins(changes.plugins, context.now_ms())
        applied_plugins = {name: row.yaml for name, row in self._catalog.plugin_rows(project).items()}
        new_plugins = {name: row for name, row in plugins.items() if row.yaml != applied_plugins.get(name)}
        planning = self._catalog.planning(project, settings, new_plugins | dict.fromkeys(changes.dropped_plugins))
        checked = await self._check(planning, changes)
        warnings += checked.warnings
        deletions = await self._deletions(changes, checked)
        if changes.dry_run:
            return Accepted(context.replica.applied_index, warnings=tuple(warnings))
        kept = {name: namespace for namespace, digests in changes.unchanged.items() for name in digests}
        names = [*checked.blobs, *kept]
        jobs = await self._prepare_jobs(planning, checked, kept, move=changes.move)
        later = await later_runs.outdated(planning, project, jobs.changed, {*new_plugins, *changes.dropped_plugins})
        command = c.Deploy(
            context.now_ms(),
            project,
            self._seen.settings,
            b"",
            plugins=c.PutPlugins(context.now_ms(), project, new_plugins, caller.by(context.agent))
            if new_plugins
            else None,
            deletions=tuple(deletion.command for deletion in deletions),
            dropped_plugins=tuple(changes.dropped_plugins),
            schedules=schedules,
            holders=caller.rights.namespaces(Role.USER, project),
            switched_off=self._without_state(jobs) if changes.undoes else None,
            undone_runs=later_runs.undone(self._table, project, changes.undoes, later),
        )
        pruned = names if changes.prune_partitions else []
        if checked.blobs or family_hints.unlisted_notes(self._table.rows, project, pruned):
            command = replace(command, jobs=jobs.command)
        settings_notes: tuple[str, ...] = ()
        if settings is not None:
            replaced = {*(jobs.command.codes or ()), *changes.deleted}
            put, settings_notes = await planning.settings_command(project, settings, caller, replaced)
            command = replace(command, settings=put)
        command = await self._with_record(command, planning, changes, jobs)
        index, key_notes = context.replica.applied_index, list[str]()
        if any((command.settings, command.plugins, command.jobs, command.deletions, command.dropped_plugins)):
            index, key_notes = await store_jobs(context, planning, command, jobs.stored, pruned, self._seen)
        records = self._table.rows.deployments.get(project, Deployments()).records if command.record else ()
        done = await self._report(jobs, names, kept, key_notes)
        on_later = later_runs.notes(
            [one for one in later if self._reach.has(project, one.namespace)], command.undone_runs
        )
        first_notes = (*await self._settings_notes(command.settings), *settings_notes, *on_later)
        deleted = {one.command.job: tuple(await one.notes(context, self._catalog, self._reach)) for one in deletions}
        return dataclasses.replace(
            done,
            index=index,
            warnings=tuple(dict.fromkeys((*warnings, *done.warnings))),
            notes=(*first_notes, *done.notes),
            grouped_notes=done.grouped_notes and (*first_notes, *done.grouped_notes),
            unused_state=(*done.unused_state, *(one for deletion in deletions for one in deletion.unused)),
            deleted=deleted,
            plugins=tuple(plugins),
            new_plugins=tuple(new_plugins),
            deployment=next((record.stamp for record in records if record.index == index), None),
        )

    def _new_schedules(self, settings: Settings | None) -> bool | None:
        """Return the key `schedules` of the project's environment if it changes. Raises Refusal if it may not."""
        has_schedules = self._project not in self._table.rows.quiet
        if settings is None or settings.schedules in (None, has_schedules):
            return None
        self._caller.rights.require(Role.USER, self._project)
        self._context.replica.refuse_newer(levels.DEPLOYMENTS, "`schedules: false`")
        return settings.schedules

    async def _with_record(self, command: c.Deploy, planning: Catalog, changes: Changes, jobs: _Jobs) -> c.Deploy:
        """Return a command with the record of what it changes, and make the blob for its rollback durable."""
        context, catalog, project = self._context, self._catalog, self._project
        if not self._keeps_sources:
            return command
        seen = self._seen.jobs
        before = environment_of(context, project)
        new = None if command.settings is None else command.settings.environment
        has_schedules = project not in self._table.rows.quiet if command.schedules is None else command.schedules
        undo = Undo(before if new is None else new, has_schedules)
        families = tuple(f"{name}." for name, blob in jobs.rows.blobs.items() if blob.job.partitions)
        adopted = (name for name in seen if name.startswith(families) and name not in jobs.rows.jobs)
        deleted = {deletion.job: seen[deletion.job] for deletion in command.deletions if deletion.job in seen}
        old_blobs = jobs.old_blobs | (await catalog.job_blobs([*deleted.values()]) if deleted else {})
        async for name in in_slices([*jobs.edited, *deleted]):
            row = seen.get(name)
            after = None if name in deleted else (jobs.rows.jobs[name].namespace, jobs.rows.blobs[name])
            undo.add_job(name, row, None if row is None else old_blobs.get(row.spec), after)
        undo.add_settings(*(flattened(one.settings(project), one.plugin_rows(project)) for one in (catalog, planning)))
        if name := next(adopted, ""):
            undo.obstacle = f"a partitioned job adopted {name}"
        is_switched = (undo.environment != before or command.schedules is not None) and project in catalog.projects()
        if is_switched:
            undo.obstacle = "it changed the project's environment, or its `schedules`"
        edited = [one for name in undo.jobs for one in (name, name + SUFFIX) if one in jobs.stored.jobs]
        command = replace(command, edited=tuple(edited))
        is_recorded = not context.is_development if changes.is_recorded is None else changes.is_recorded
        if not is_recorded or not (undo.jobs or undo.settings or is_switched):
            return command
        undo.blobs = sorted(set(undo.blobs))
        (digest,) = await context.store([msgspec.json.encode(undo)])  # the applied jobs have kept its `blobs` so far
        stamp = Stamp(0, self._caller.by(context.agent).who, 0, changes.commit, changes.dirty)
        return replace(command, record=undo.record(stamp, digest, changes.undoes))

    @property
    def _keeps_sources(self) -> bool:
        return self._table.rows.level >= levels.DEPLOYMENTS and not self._table.is_test(self._project)

    def _without_state(self, jobs: _Jobs) -> c.DisableSchedules | None:
        """Return the command that disables the restored jobs whose state was deleted with them."""
        names: list[str] = []
        for name, blob in jobs.stored.blobs.items():
            starts = jobs.stored.terms[name].starts
            has_state = bool(blob.job.state) or (starts is not None and starts.has_cursor)
            if has_state and name not in self._seen.jobs:
                names += filter(jobs.stored.jobs.__contains__, (name, name + SUFFIX))
        why = "restored by a rollback, without its state"
        return c.DisableSchedules(0, self._project, tuple(names), why, jobs.command.by) if names else None

    async def _check(self, planning: Catalog, changes: Changes) -> CheckedJobs:
        """Check the jobs against the new settings and plugins. Raises Refusal."""
        project = self._project
        earlier: list[Problem] = []
        for namespace, digests in changes.unchanged.items():
            earlier += await kept_warnings(self._context, planning, project, namespace, digests) if digests else ()
        checked = await JobChecker(self._context, planning).check_changes(project, changes, self._caller)
        checked.warnings.extend(earlier)
        if twice := sorted(name for digests in changes.unchanged.values() for name in digests.keys() & checked.blobs):
            raise Refusal("invalid", f"unchanged: job {twice[0]!r} is also in `specs`; list it only once", 422)
        refuse_foreign_names(self._table, project, checked.blobs, self._caller.rights, Role.USER)
        if checked.ignored:
            applied = await planning.blobs_by_name(
                project, [name for name, blob in checked.blobs.items() if blob.files]
            )
            await refuse_dropped_files(planning.archives, checked.ignored, checked.blobs.values(), applied)
        if changes.dry_run:
            return checked
        await self._applier.old_defaults.refuse_changes(project, {} if changes.accept_defaults else checked.blobs)
        for name, namespace in () if changes.move else checked.namespaces.items():
            refuse_other_namespace(self._table, project, namespace, [name])
        await refuse_skipped_readers(planning, project, changes.skipped, self._reach)
        if changes.settings is not None:
            await refuse_foreign_users(
                planning, project, own_jobs(planning, project, changes, checked.blobs), self._reach
            )
        await refuse_newer_keys(self._context, planning.settings(project), checked.blobs.values())
        is_development = changes.is_recorded is False
        if not (changes.undoes or is_development):
            stateful = [name for name, blob in checked.blobs.items() if blob.job.state]
            async for name, old in in_slices((await planning.blobs_by_name(project, stateful)).items()):
                unused_state.refuse_renamed_keys(self._table, project, old.job, checked.blobs[name].job)
        return checked

    async def _deletions(self, changes: Changes, checked: CheckedJobs) -> list[Deletion]:
        project = self._project
        found = []
        async for name, namespace in in_slices(changes.deleted.items()):
            if name in checked.blobs:
                raise Refusal("invalid", f"deleted: job {name!r} is also in `specs`; list it only once", 422)
            if self._catalog.defined(project, name) is not None:
                place = (project, name), namespace, self._caller
                found.append(await prepare_deletion(self._context, self._catalog, self._applier.queries, *place))
        return found

    async def _prepare_jobs(
        self, planning: Catalog, checked: CheckedJobs, kept: Mapping[str, str], *, move: bool
    ) -> _Jobs:
        """Store the blobs of checked jobs, and compare them with the applied ones. kept: namespaces, by name."""
        context, catalog, project, caller = self._context, self._catalog, self._project, self._caller
        settings = planning.settings(project)
        applied = await catalog.blobs_by_name(project, [name for name, blob in checked.blobs.items() if blob.files])
        blobs, file_notes = await keep_unchanged(catalog.archives, [*checked.blobs.values()], applied, context.now_ms())
        checked.blobs.update((blob.job.name, blob) for blob in blobs)
        rows = await self._store_specs(checked)
        specs = [blob.job for blob in blobs]
        choose_for_new_jobs(self._table, project, specs)
        schedules = await schedule_changes(catalog, project, specs, settings.presets, context.now_ms())
        seen = self._seen.jobs
        changed = {name: rows.blobs[name] for name, row in rows.jobs.items() if seen.get(name, row).spec != row.spec}
        replaced = {
            name: seen.get(name)
            for name, row in rows.jobs.items()
            if name not in seen or (seen[name].spec, seen[name].namespace) != (row.spec, row.namespace)
        }
        old_blobs = await catalog.job_blobs([old for old in replaced.values() if old is not None])
        code = planning.code_changes(project)
        variables = cache(partial(variables_in, settings))
        edits = {}
        async for name, old in in_slices(replaced.items()):
            old_blob = None if old is None else old_blobs.get(old.spec)
            edits[name] = await code.of_applied(old, old_blob, rows.blobs[name], variables(rows.jobs[name].namespace))
        warnings = [*await ModelChanges(context, catalog, project, self._reach).before_apply(changed)]
        for namespace, some in _by_namespace(rows).items():
            warnings += await reload_warnings(catalog, project, namespace, some, settings)
        watching = await generated_watchers.changes(context, planning, project, specs, {**checked.namespaces, **kept})
        stored = await self._with_watchers(rows)
        applying = {name: rows.blobs[name].job for name, old in replaced.items() if old is not None}
        command = replace(
            put_command(context.now_ms(), project, settings, stored),
            move=move,
            by=caller.by(context.agent),
            holders=caller.rights.namespaces(Role.USER, project),
            datings=await self._ending_datings(changed),
            windows=await catalog.ending_windows(project, applying, settings.presets),
            codes=dict.fromkeys(stored.jobs.keys() - rows.jobs.keys())
            | {name: one.change for name, one in edits.items()},
            ended_watchers=watching.ended,
        )
        return _Jobs(
            command=command,
            rows=rows,
            stored=stored,
            changed=changed,
            edited=list(replaced),
            old_blobs=old_blobs,
            replaced=Replaced.of(self._table, project, rows.jobs),
            schedules_before=schedules_before(self._table, project, [*rows.jobs, *kept]),
            schedule_changes=schedules,
            closed=await BatchReaders(context, planning, project).closed_ticks(blobs, checked.namespaces),
            unused=await self._unused_state([blob.job for blob in changed.values()]),
            warnings=warnings,
            file_notes=file_notes,
            code_notes=await code.notes(edits, self._reach),
            grouped_code_notes=await code.grouped_notes(edits, self._reach),
            watcher_notes=watching.notes,
        )

    async def _report(self, jobs: _Jobs, names: Sequence[str], kept: Collection[str], of_keys: list[str]) -> Accepted:
        """Return the warnings and notes about jobs that are stored now."""
        context, catalog, project, table = self._context, self._catalog, self._project, self._table
        if not names:
            return Accepted(0)
        ticks = self._applier.ticks
        by = self._caller.by(context.agent)
        state_notes = await BatchReaders(context, catalog, project).keep_closed(jobs.closed, by)
        deployment = Deployment(context, catalog, project, jobs.rows.blobs, jobs.replaced, self._reach)
        cross_job = await cross_job_warnings(deployment, kept)
        warnings = (*jobs.warnings, *cross_job, *await edit_warnings(deployment))
        await asyncio.sleep(0)  # each of these steps visits all jobs
        notes = await schedule_notes(
            table, project, jobs.schedules_before, ticks, jobs.schedule_changes, catalog.windows
        )
        await asyncio.sleep(0)
        notes += follower_notes(table, project, names, ticks, self._reach)
        await asyncio.sleep(0)
        notes += await waiting_notes(table, project, jobs.changed, context.blobs, catalog.windows)
        notes += tuple(continuous_notes(table, project, jobs.changed))
        for namespace, blobs in _by_namespace(jobs.rows).items():
            scope = scope_of(context, project, namespace, catalog.plugins(project))
            notes += (*await memory_notes(table, scope, blobs), *await volume_notes(table, scope, blobs))
        notes += (
            *of_keys,
            *family_hints.unlisted_notes(table.rows, project, names),
            *family_hints.empty_set_notes(table.rows, [(project, name) for name in names]),
            *jobs.watcher_notes,
            *state_notes,
            *(one.note for one in jobs.unused),
        )
        grouped = jobs.grouped_code_notes
        return Accepted(
            0,
            names=tuple(names),
            warnings=warnings,
            cross_job_warnings=cross_job,
            notes=(*jobs.file_notes, *jobs.code_notes, *notes),
            grouped_notes=() if grouped is None else (*jobs.file_notes, *grouped, *notes),
            unused_state=tuple(jobs.unused),
        )

    async def _settings_notes(self, stored: c.PutProject | None) -> list[str]:
        if stored is None:
            return []
        notes = [*size_notes(self._catalog.project(self._project))] if stored.pools else []
        if self._project in self._table.rows.quiet:
            notes.append(f"{QUIET}, so jobs run only on request, and send no notifications")
        zones = await self._catalog.zone_warnings(self._project, stored.windows)
        return notes + [f"warning: {job}: {text}" for job, text in zones.items()]

    async def _unused_state(self, changed: Sequence[JobSpec]) -> list[UnusedStateView]:
        """Return the stored state that these new versions of jobs drop, or that hides their first values."""
        project = self._project
        found = []
        for job in changed:
            has_stored = any(f"{project}/{job.name}{suffix}" in self._table.rows.states for suffix in ("", SUFFIX))
            if has_stored and (old := await self._catalog.applied_spec(project, job.name)) is not None:
                found += unused_state.of_change(self._table, project, old, job)
        return found

    async def _store_specs(self, checked: CheckedJobs) -> JobRows:
        """Make jobs and their assets durable (P1), and return their rows."""
        project = self._project
        blobs = checked.blobs
        if not blobs:
            return JobRows({}, {}, {}, {})
        if self._table.rows.level < levels.SAFE_DEFAULTS:
            blobs = {name: _as_of_previous_release(blob) for name, blob in blobs.items()}

        with_source = [*checked.sources] if self._keeps_sources else []

        def encode() -> tuple[list[bytes], set[str]]:
            data = [msgspec.json.encode(blob, order="deterministic") for blob in blobs.values()]
            data += (
                sources.encoded(replace(checked.sources[one], files=blobs[one].files or {})) for one in with_source
            )
            return data, {digest for blob in blobs.values() for digest in blob.blobs}

        def rows(digests: Sequence[str], now_ms: int) -> JobRows:
            stored = dict(zip(with_source, digests[len(blobs) :], strict=True))
            jobs = {}
            for (name, blob), digest in zip(blobs.items(), digests, strict=False):
                row = job_row(project, checked.namespaces[name], digest, blob, now_ms, checked.verdicts.get(name, b""))
                old = self._seen.jobs.get(name, row)  # the table replaces its stamp if the job is edited
                jobs[name] = replace(
                    row, source=stored.get(name, ""), deployment=old.deployment, former_names=old.former_names
                )
            terms = {name: terms_of(project, blob.job) for name, blob in blobs.items()}
            return JobRows(jobs, checked.resources, terms, blobs)

        data, referenced = await asyncio.to_thread(encode)
        return await asyncio.to_thread(rows, await self._context.store(data, also=referenced), self._context.now_ms())

    async def _with_watchers(self, rows: JobRows) -> JobRows:
        """Make the generated watchers of these jobs durable, and return the rows of both."""
        watchers = CheckedJobs()
        for namespace, blobs in _by_namespace(rows).items():
            for blob in generated_watchers.watcher_blobs(self._context, self._project, blobs):
                watchers.blobs[blob.job.name] = blob
                watchers.namespaces[blob.job.name] = namespace
        more = await self._store_specs(watchers)
        return JobRows(rows.jobs | more.jobs, rows.resources, rows.terms | more.terms, rows.blobs | more.blobs)

    async def _ending_datings(self, changed: Mapping[str, JobBlob]) -> dict[str, bytes]:
        """Return the `datings` of the command that stores these jobs."""
        project = self._project
        dags = (name for name in changed if f"{project}/{name}" in self._table.rows.dags)
        rows = {name: self._catalog.job(project, name) for name in dags}
        found = await self._catalog.job_blobs(list(rows.values())) if rows else {}
        changes = {name: (found[row.spec], changed[name]) for name, row in rows.items() if row.spec in found}
        return await ending_datings(self._context, project, changes, self._catalog.timing)


def _by_namespace(rows: JobRows) -> dict[str, list[JobBlob]]:
    found: dict[str, list[JobBlob]] = {}
    for name, job in rows.jobs.items():
        found.setdefault(job.namespace, []).append(rows.blobs[name])
    return found


def _as_of_previous_release(blob: JobBlob) -> JobBlob:
    """Return a job that runs alike on both releases. With an edition, 0.30.0 would backdate a DAG's manual runs."""
    edition = msgspec.UNSET if is_from_airflow(blob.job) else blob.job.edition
    return replace(blob, job=dataclasses.replace(blob.job, edition=edition, level=msgspec.UNSET))
