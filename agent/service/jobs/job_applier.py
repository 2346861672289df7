"""The use cases that apply and delete jobs, with their warnings and notes."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.watchers import SUFFIX
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import relative_name
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import (
    Job,
    Project,
    Role,
)
from agent.runtable.rows.code_rows import CodeChange
from agent.runtable.table import Table
from agent.service import family_hints, unused_state
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import Reach
from agent.service.context import Accepted, Context, JobFile, not_found
from agent.service.event_room import open_failure
from agent.service.jobs import generated_watchers
from agent.service.jobs.catalog import Catalog, check_name
from agent.service.jobs.dag_datings import ending_datings
from agent.service.jobs.file_checks import keep_unchanged, refuse_dropped_files
from agent.service.jobs.job_checker import CheckedJobs, JobChecker
from agent.service.jobs.job_commands import JobRows, job_row, put_command, store_jobs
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
from agent.service.jobs.notes.schedule_notes import NAMED_MAX, schedule_notes, schedules_before
from agent.service.jobs.notes.volume_notes import volume_notes
from agent.service.jobs.notes.waiting_runs import continuous_notes, still_waiting_notes, waiting_notes
from agent.service.jobs.old_defaults import OldDefaults
from agent.service.jobs.plain_projects import choose_for_new_jobs
from agent.service.jobs.publisher_checks import refuse_reading
from agent.service.jobs.unchanged_jobs import kept_warnings
from agent.service.queries import Queries
from agent.service.schedules.changes import schedule_changes
from agent.service.schedules.status import TickFinder
from agent.service.schedules.terms import terms_of
from agent.service.schedules.windows import window_terms
from agent.service.unused_state import UnusedStateView
from agent.util.pacing import in_slices
from agent.util.text import listed


class JobApplier:
    """The changes of the applied jobs. `Catalog` reads them."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self.checker = JobChecker(context, catalog)
        self.old_defaults = OldDefaults(context, catalog)
        self._ticks = TickFinder()

    @property
    def _table(self) -> Table:
        return self._context.replica.table

    async def put_jobs(
        self,
        project: str,
        namespace: str,
        files: Sequence[JobFile],
        caller: Caller = ANONYMOUS,
        *,
        dry_run: bool = False,
        move: bool = False,
        unchanged: Mapping[str, str] | None = None,
        prune_partitions: bool = False,
        accept_defaults: bool = False,
    ) -> Accepted:
        """Apply jobs, all or none. With `dry_run` they are only checked. With `move` they can change their namespace.

        unchanged: further jobs of the same apply, by name, with the hashes that `unchanged_jobs` has confirmed. They
        stay as they are, and get their warnings and notes.

        prune_partitions: end the keys that the fixed lists of all these jobs no longer have.
        accept_defaults: jobs that an earlier release has stored may get this release's defaults.
        Raises Refusal: "spec_invalid" with every problem of every file, "too_large" for assets beyond their limits,
        "jobs_changed" if one of `unchanged` is not, "new_defaults" if `accept_defaults` is needed.
        """
        check_name(project)
        check_name(namespace)
        context = self._context
        kept = unchanged or {}
        earlier = await kept_warnings(context, project, namespace, kept) if kept else ()
        checked = await self.checker.check(project, files, namespace, caller)
        names = [blob.job.name for blob in checked.blobs]
        if twice := sorted(kept.keys() & set(names)):
            raise Refusal("invalid", f"unchanged: job {twice[0]!r} is also in `specs`; list it only once", 422)
        refuse_foreign_names(self._table, project, names, caller.rights, Role.USER)
        warnings = tuple(dict.fromkeys((*checked.warnings, *earlier)))
        applied = await self._catalog.blobs_by_name(project, [blob.job.name for blob in checked.blobs if blob.files])
        await refuse_dropped_files(self._catalog.archives, files, checked.blobs, applied)
        if dry_run:
            return Accepted(context.replica.applied_index, warnings=warnings)
        await self.old_defaults.refuse_changes(project, () if accept_defaults else names)
        await self._catalog.ensure_project(project, caller)
        refuse_other_namespace(self._table, project, namespace, () if move else names)
        blobs, file_notes = await keep_unchanged(self._catalog.archives, checked.blobs, applied, context.now_ms())
        rows = await self._store_specs(project, namespace, checked._replace(blobs=blobs))
        jobs = [blob.job for blob in blobs]
        choose_for_new_jobs(self._table, project, jobs)
        presets = self._catalog.project(project).presets
        changes = await schedule_changes(self._catalog, project, jobs, presets, context.now_ms())
        changed = [
            name for name, row in rows.jobs.items() if (self._catalog.defined(project, name) or row).spec != row.spec
        ]
        datings = await self._ending_datings(project, {name: rows.blobs[name] for name in changed})
        windows = await self._catalog.ending_windows(project, {name: rows.blobs[name].job for name in changed}, presets)
        unused = await self._unused_state(project, [rows.blobs[name].job for name in changed])
        codes, code_notes, grouped = await self._changes_of_code(project, rows, Reach.of(caller.rights))
        models = ModelChanges(context, self._catalog, project, Reach.of(caller.rights))
        warnings += (
            *await models.before_apply({name: rows.blobs[name] for name in changed}),
            *await reload_warnings(self._catalog, project, namespace, blobs, self._catalog.project(project)),
        )
        batch_readers = BatchReaders(context, self._catalog, project)
        closed = await batch_readers.closed_ticks(blobs, namespace)
        names += kept
        before = schedules_before(self._table, project, names)
        replaced = Replaced.of(self._table, project, rows.jobs)
        index, key_notes = context.replica.applied_index, list[str]()
        watching = await generated_watchers.changes(
            context, self._catalog, project, jobs, dict.fromkeys(names, namespace)
        )
        pruned = names if prune_partitions else []
        if files or not kept or family_hints.unlisted_notes(self._table.rows, project, pruned):
            await refuse_newer_keys(context, project, rows.blobs.values())
            stored = await self._with_watchers(project, namespace, rows)
            command = put_command(context.now_ms(), project, self._table.rows.projects.get(project, Project()), stored)
            command = replace(
                command,
                move=move,
                by=caller.by(context.agent),
                holders=caller.rights.namespaces(Role.USER, project),
                datings=datings,
                windows=windows,
                codes=dict.fromkeys(stored.jobs.keys() - rows.jobs.keys()) | codes,
                ended_watchers=watching.ended,
            )
            index, key_notes = await store_jobs(context, self._catalog, command, stored, pruned)
        state_notes = await batch_readers.keep_closed(closed, caller.by(context.agent))
        state_notes += tuple(one.note for one in unused)
        deployment = Deployment(context, self._catalog, project, rows.blobs, replaced, Reach.of(caller.rights))
        cross_job = await cross_job_warnings(deployment, kept)
        warnings = tuple(dict.fromkeys((*warnings, *cross_job, *await edit_warnings(deployment))))
        await asyncio.sleep(0)  # each of these steps visits all jobs
        notes = await schedule_notes(self._table, project, before, self._ticks, changes, self._catalog.windows)
        await asyncio.sleep(0)
        notes += follower_notes(self._table, project, names, self._ticks, Reach.of(caller.rights))
        await asyncio.sleep(0)
        notes += await waiting_notes(self._table, project, changed, context.blobs, self._catalog.windows)
        scope = scope_of(context, project, namespace, self._catalog.plugins(project))
        notes += (
            *continuous_notes(self._table, project, changed),
            *await memory_notes(self._table, scope, blobs),
            *await volume_notes(self._table, scope, blobs),
            *key_notes,
            *family_hints.unlisted_notes(self._table.rows, project, names),
            *family_hints.empty_set_notes(self._table.rows, [(project, name) for name in names]),
            *watching.notes,
        )
        return Accepted(
            index,
            names=tuple(names),
            warnings=warnings,
            cross_job_warnings=cross_job,
            notes=(*file_notes, *code_notes, *notes, *state_notes),
            grouped_notes=() if grouped is None else (*file_notes, *grouped, *notes, *state_notes),
            unused_state=tuple(unused),
        )

    async def delete_job(self, project: str, namespace: str, name: str, caller: Caller = ANONYMOUS) -> Accepted:
        """Delete a job. Its runs and their history are kept."""
        job = self._catalog.definition(project, name)
        family_hints.refuse_member(self._table.rows, project, name)
        generated_watchers.refuse_watcher(self._table, project, name)
        if job.namespace != namespace:
            raise not_found(
                "unknown_job", f"job in namespace {namespace} called", name, self._catalog.jobs(project, namespace)
            )
        refuse_reading(self._table, project, name)
        by = caller.by(self._context.agent)
        spec = await self._catalog.applied_spec(project, name)
        window = None if spec is None else window_terms(spec, self._catalog.project(project).presets)
        now_ms = self._context.now_ms()
        before = self._defined_below(project, families.sample(self._table.rows, project, name))
        deleted = families.expanded(self._table.rows, project, [name])
        unused = [one for member in deleted for one in unused_state.of_deletion(self._table, project, member)]
        failed = await open_failure(self._table, self._queries, project, name) if spec and spec.trigger else None
        applied = await self._context.propose(c.DeleteJob(now_ms, project, namespace, name, by, window))
        after = self._defined_below(project, name)  # without those that read what it wrote
        notes = [one.note for one in unused]
        if dependents := [relative_name(project, key) for key in after]:
            notes.append(f"applied jobs still depend on it: {listed(dependents, NAMED_MAX)}")
        if started := sorted(path.partition("/")[2] for path in self._table.triggers.after(f"{project}/{name}")):
            notes.append(f"applied jobs still have it in `trigger.success`: {listed(started, NAMED_MAX)}")
        if readers := [relative_name(project, key) for key in before if key not in after]:
            notes.append(f"new runs of jobs that read its tables will not wait for it: {listed(readers, NAMED_MAX)}")
        if failed is not None:
            cure = f"dismiss each one, as in `prime problems dismiss --run {failed.id} --reason TEXT`"
            notes.append(f"its failed events stay in `prime problems`, although their alerts may be resolved; {cure}")
        notes += await still_waiting_notes(
            self._table, (project, name), Reach.of(caller.rights), self._context.blobs, self._catalog.windows
        )
        return Accepted(applied.index, names=(name,), notes=tuple(notes), unused_state=tuple(unused))

    def _defined_below(self, project: str, name: str) -> list[JobKey]:
        below = job_links.downstreams(self._table, (project, name))
        return list(dict.fromkeys(partitions.family_key(self._table, key) for key in below))

    async def _changes_of_code(
        self, project: str, rows: JobRows, reach: Reach
    ) -> tuple[dict[str, CodeChange | None], tuple[str, ...], tuple[str, ...] | None]:
        """Return the `codes` of the command that stores these jobs, and their plain and grouped notes."""
        code = self._catalog.code_changes(project)
        replaced: dict[str, Job | None] = {}
        for name, new in rows.jobs.items():
            old = self._catalog.defined(project, name)
            if old is None or (old.spec, old.namespace) != (new.spec, new.namespace):
                replaced[name] = old
        applied = await self._catalog.job_blobs([old for old in replaced.values() if old is not None])
        edits = {}
        async for name, old in in_slices(replaced.items()):
            old_blob = None if old is None else applied.get(old.spec)
            edits[name] = await code.of_applied(old, old_blob, rows.blobs[name], rows.jobs[name].namespace)
        codes = {name: edit.change for name, edit in edits.items()}
        return codes, await code.notes(edits, reach), await code.grouped_notes(edits, reach)

    async def _unused_state(self, project: str, changed: Sequence[JobSpec]) -> list[UnusedStateView]:
        """Return the stored state that these new versions of jobs drop, or that hides their first values."""
        found = []
        for job in changed:
            has_stored = any(f"{project}/{job.name}{suffix}" in self._table.rows.states for suffix in ("", SUFFIX))
            if has_stored and (old := await self._catalog.applied_spec(project, job.name)) is not None:
                found += unused_state.of_change(self._table, project, old, job)
        return found

    async def _store_specs(self, project: str, namespace: str, checked: CheckedJobs) -> JobRows:
        """Make jobs and their assets durable (P1), and return their rows."""
        blobs = checked.blobs
        if self._table.rows.level < levels.SAFE_DEFAULTS:
            blobs = [*map(_as_of_previous_release, blobs)]

        def encode() -> tuple[list[bytes], set[str]]:
            specs = [msgspec.json.encode(blob, order="deterministic") for blob in blobs]
            return specs, {digest for blob in blobs for digest in blob.blobs}

        def rows(digests: Sequence[str], now_ms: int) -> JobRows:
            jobs = {
                blob.job.name: job_row(project, namespace, digest, blob, now_ms, verdict)
                for blob, digest, verdict in zip(blobs, digests, checked.verdicts, strict=True)
            }
            terms = {blob.job.name: terms_of(project, blob.job) for blob in blobs}
            return JobRows(jobs, checked.resources, terms, {blob.job.name: blob for blob in blobs})

        specs, referenced = await asyncio.to_thread(encode)
        return await asyncio.to_thread(rows, await self._context.store(specs, also=referenced), self._context.now_ms())

    async def _with_watchers(self, project: str, namespace: str, rows: JobRows) -> JobRows:
        """Make the generated watchers of these jobs durable, and return the rows of both."""
        watchers = generated_watchers.watcher_blobs(self._context, project, rows.blobs.values())
        if not watchers:
            return rows
        more = await self._store_specs(project, namespace, CheckedJobs(watchers, (), {}, [b""] * len(watchers)))
        return JobRows(rows.jobs | more.jobs, rows.resources, rows.terms | more.terms, rows.blobs | more.blobs)

    async def _ending_datings(self, project: str, changed: Mapping[str, JobBlob]) -> dict[str, bytes]:
        """Return the `datings` of the command that stores these jobs."""
        dags = (name for name in changed if f"{project}/{name}" in self._table.rows.dags)
        rows = {name: self._catalog.job(project, name) for name in dags}
        found = await self._catalog.job_blobs(list(rows.values())) if rows else {}
        changes = {name: (found[row.spec], changed[name]) for name, row in rows.items() if row.spec in found}
        return await ending_datings(self._context, project, changes, self._catalog.timing)


def _as_of_previous_release(blob: JobBlob) -> JobBlob:
    """Return a job that runs alike on both releases. With an edition, 0.30.0 would backdate a DAG's manual runs."""
    edition = msgspec.UNSET if is_from_airflow(blob.job) else blob.job.edition
    return replace(blob, job=dataclasses.replace(blob.job, edition=edition, level=msgspec.UNSET))
