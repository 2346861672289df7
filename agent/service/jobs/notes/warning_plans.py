"""The warnings for a whole `job plan` or `job apply`, however many requests carried its jobs.

Agents keep nothing between requests. Each planned job therefore comes back in a `Preview`, and the last request applies
all of them to a scratch copy of the run table.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.errors import Problem, as_forecast
from agent.jobspec.job_blob import JobBlob
from agent.runtable.rows.catalog_rows import JobResources, Project, Role
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import OffCause
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach
from agent.service.context import Context, JobFile
from agent.service.jobs import generated_watchers
from agent.service.jobs.catalog import Catalog, check_name
from agent.service.jobs.dependencies import refuse_circle
from agent.service.jobs.dependency_plans import as_graph_reads
from agent.service.jobs.foreign_jobs import refuse_foreign_users
from agent.service.jobs.job_checker import JOBS_AT_A_TIME, CheckedFile, parser_of, unstored_blobs
from agent.service.jobs.job_commands import JobRows, job_row, needs_expansion, put_command
from agent.service.jobs.job_validation import scope_of
from agent.service.jobs.name_owners import refuse_foreign_names
from agent.service.jobs.notes.deployment import Deployment, Replaced
from agent.service.jobs.notes.job_warnings import cross_job_warnings, edit_warnings
from agent.service.jobs.notes.memory_notes import memory_notes
from agent.service.jobs.notes.rejections import foreseen_rejections
from agent.service.jobs.notes.volume_notes import volume_notes
from agent.service.jobs.partitions.expansion import Expansion
from agent.service.jobs.rehearsal import rehearse
from agent.service.jobs.skipped_jobs import refuse_skipped_readers
from agent.service.jobs.unchanged_jobs import stored_warnings
from agent.service.schedules.terms import terms_of
from agent.store.blobs import name_of
from agent.util.pacing import paced
from agent.util.text import listed
from prime._dbt_contract import LISTING


class Preview(msgspec.Struct, frozen=True, array_like=True):
    """A planned job and the results of its own checks. It passes through the client, so its file is parsed again."""

    namespace: str
    file: JobFile
    resources: JobResources
    warnings: list[Problem]


_previews: Final = msgspec.msgpack.Decoder(Preview)


class PlannedWarnings(NamedTuple):
    """The warnings and notes that an apply would print."""

    warnings: list[Problem]
    notes: list[str]


def preview_of(namespace: str, file: JobFile, checked: CheckedFile) -> bytes:
    """Encode a job's preview. The cross-job checks read no assets but the list of dbt models and a family's SQL."""
    assets = {LISTING: file.assets[LISTING]} if LISTING in file.assets else {}
    if checked.parsed.job is not None and checked.parsed.job.partitions:
        assets = dict(file.assets)
    spec_only = replace(file, assets=assets, files={}, archives={}, ignored=())
    warnings = [as_forecast(problem) for problem in checked.problems]
    return msgspec.msgpack.encode(Preview(namespace, spec_only, checked.resources, warnings))


def with_warnings(preview: bytes, warnings: Sequence[Problem]) -> bytes:
    """Add warnings to an encoded preview."""
    decoded = _previews.decode(preview)
    return msgspec.msgpack.encode(msgspec.structs.replace(decoded, warnings=[*decoded.warnings, *warnings]))


class WarningPlan:
    """One request for warnings. It stores nothing, and skips jobs that the caller may not see.

    Its catalog is from `Catalog.planning`.
    """

    def __init__(self, context: Context, catalog: Catalog, project: str, caller: Caller) -> None:
        check_name(project)
        self._context = context
        self._catalog = catalog
        self._project = project
        self._caller = caller
        self._reach = Reach.of(caller.rights)

    async def warnings(
        self,
        previews: Sequence[bytes],
        *,
        applied: Collection[str],
        unchanged: Collection[str],
        skipped: Mapping[str, str],
        deleted: Collection[str],
    ) -> PlannedWarnings:
        """Return the warnings that one apply of all these jobs would give. Raises Refusal.

        Args:
            previews: the jobs that a plan would store.
            applied: the jobs that an apply has just stored. They get only the cross-job checks.
            unchanged: the other jobs of the command.
            skipped, deleted: as in `Changes`.
        """
        project = self._project
        catalog = self._catalog
        settings = catalog.settings(project)
        await refuse_skipped_readers(catalog, project, skipped, self._reach)
        decoded = await asyncio.to_thread(_decode, previews)
        planned = [preview for preview in decoded if self._reach.has(project, preview.namespace)]
        parsed = await self._parse([preview.file for preview in planned])
        blobs = {blob.job.name: blob for blob in parsed}
        refuse_foreign_names(catalog.table, project, blobs, self._caller.rights, Role.VIEWER)
        await refuse_foreign_users(catalog, project, {*blobs, *applied, *unchanged, *skipped, *deleted}, self._reach)
        namespaces = {blob.job.name: preview.namespace for blob, preview in zip(parsed, planned, strict=True)}
        jobs = [blob.job for blob in parsed]
        watching = await generated_watchers.changes(self._context, catalog, project, jobs, namespaces)
        replaced = Replaced.of(catalog.table, project, blobs)
        readable = Reach.of(self._caller.rights, Role.USER)
        rejections = await foreseen_rejections(self._context, catalog, project, parsed, namespaces, deleted, readable)
        if planned:
            catalog = await self._catalog_after(planned, parsed, settings)

        visible = self._reach.definitions_of(catalog.table, project)
        kept = {name: visible[name] for name in unchanged if name in visible}
        blobs |= await catalog.blobs_by_name(project, [name for name in applied if name in visible])
        deployment = Deployment(self._context, catalog, project, blobs, replaced, self._reach)
        warnings = [*rejections, *(warning for preview in planned for warning in preview.warnings)]
        warnings += await asyncio.to_thread(stored_warnings, kept.values())
        warnings += await cross_job_warnings(deployment, kept)
        warnings += await edit_warnings(deployment)
        notes = await self._agent_notes(planned, parsed, settings)
        notes += (*watching.notes, *self._catch_up_notes())
        return PlannedWarnings(list(dict.fromkeys(warnings)), notes)

    def _catch_up_notes(self) -> list[str]:
        """Warn that dropping `schedules: false` lets jobs with `catch_up` run all ticks that they have missed."""
        table, project = self._catalog.table, self._project
        if project not in table.rows.quiet or self._catalog.is_quiet(project):
            return []
        rows = {name: table.rows.schedules.get(f"{project}/{name}") for name in self._reach.jobs_of(table, project)}
        offs = {name: row.off for name, row in rows.items() if row is not None and row.catches_up}
        names = sorted(name for name, off in offs.items() if off is not None and off.cause is OffCause.ENVIRONMENT)
        text = "without `schedules: false`, these jobs with `catch_up` will run every tick that they have missed"
        return [f"{text}: {listed(names)}"] if names else []

    async def _agent_notes(self, planned: Sequence[Preview], blobs: Sequence[JobBlob], settings: Project) -> list[str]:
        by_namespace: dict[str, list[JobBlob]] = {}
        for preview, blob in zip(planned, blobs, strict=True):
            by_namespace.setdefault(preview.namespace, []).append(blob)
        plugins = self._catalog.plugins(self._project)
        notes: list[str] = []
        for namespace, jobs in by_namespace.items():
            scope = scope_of(self._context, self._project, namespace, plugins, settings)
            notes += await memory_notes(self._catalog.table, scope, jobs)
            notes += await volume_notes(self._catalog.table, scope, jobs)
        return notes

    async def _parse(self, files: Sequence[JobFile]) -> list[JobBlob]:
        parse = parser_of(self._catalog.table, self._project, files, self._caller)

        def read(batch: Sequence[JobFile]) -> list[JobBlob]:
            return unstored_blobs(batch, [parse(file) for file in batch])

        blobs: list[JobBlob] = []
        for first in range(0, len(files), JOBS_AT_A_TIME):
            blobs += await self._context.renderer.in_thread(self._project, read, files[first : first + JOBS_AT_A_TIME])
        return blobs

    async def _catalog_after(self, planned: Sequence[Preview], blobs: Sequence[JobBlob], settings: Project) -> Catalog:
        """Apply the planned jobs to a scratch table, and return a catalog that reads it."""
        project = self._project
        now_ms = self._context.now_ms()
        rows, contents = await asyncio.to_thread(_rows_of, project, planned, blobs, now_ms)
        refuse_circle(self._catalog.table, project, rows.jobs, rows.blobs)
        specs = {name: blob.job for name, blob in rows.blobs.items()}
        windows = await self._catalog.ending_windows(project, specs, settings.presets)
        command = put_command(now_ms, project, settings, rows)
        command = msgspec.structs.replace(command, move=True, windows=windows)
        if needs_expansion(self._catalog.table, project, rows):
            expansion = Expansion(self._context, self._catalog, command)
            await expansion.define(rows.blobs)
            return await expansion.rehearsed(contents)
        await paced(self._catalog.table.graph_steps())
        live = self._catalog.table
        same_graph = None if _changes_graph(live.rows, project, rows) else live.graph
        return self._catalog.assuming(await rehearse(live, command, settings, same_graph), contents)


def _decode(previews: Sequence[bytes]) -> list[Preview]:
    try:
        return [_previews.decode(preview) for preview in previews]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refusal(
            "invalid", f"previews: expected the unchanged `preview` of a planned job: {error}", 422
        ) from error


def _rows_of(
    project: str, planned: Sequence[Preview], blobs: Sequence[JobBlob], now_ms: int
) -> tuple[JobRows, dict[str, bytes]]:
    """Return the rows that an apply would store, and the specs and assets that they refer to, by hash."""
    rows = JobRows({}, {}, {}, {})
    contents: dict[str, bytes] = {}
    for preview, blob in zip(planned, blobs, strict=True):
        name = blob.job.name
        spec = msgspec.json.encode(blob)
        contents |= {name_of(data): data for data in (spec, *preview.file.assets.values())}
        rows.jobs[name] = job_row(project, preview.namespace, name_of(spec), blob, now_ms, b"")
        rows.resources[name] = preview.resources
        rows.terms[name] = terms_of(project, blob.job)
        rows.blobs[name] = blob
    return rows, contents


def _changes_graph(live: TableImage, project: str, planned: JobRows) -> bool:
    jobs = live.jobs.get(project, {})
    replaced = {name: jobs[name] for name in planned.jobs if name in jobs}
    return as_graph_reads(replaced, live.resources.get(project, {})) != as_graph_reads(planned.jobs, planned.resources)
