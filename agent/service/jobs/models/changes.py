"""What a new version of a job means for the dbt models that keep rows, in that job and below it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.errors import Problem
from agent.jobspec.instances import task_path
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Graph, Model
from agent.jobspec.tables.dbt_warnings import keeps_ledger
from agent.lineage import job_links, ledger_rows
from agent.lineage.exemptions import trusted_tables, warning_on_trust
from agent.lineage.job_keys import has_record, path_of, record_of, relative_name, schedule_of
from agent.lineage.ledger_rows import Ledger, OutdatedCause
from agent.lineage.ledger_sources import first_ledger
from agent.lineage.listing import Listing
from agent.runtable import commands as c
from agent.runtable.handlers.ledgers import version_of
from agent.runtable.indexes.dependencies import JobKey
from agent.service.auth.reach import Reach
from agent.service.context import Context, retry_on
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.models.applied import (
    AppliedModels,
    OldModelsView,
    compared_draft,
    has_ledger,
    listing_digest,
)
from agent.store.errors import BlobError
from agent.util.text import listed

TRIES: Final = 5  # to store a ledger, if attempts store theirs meanwhile
_NAMED_MAX: Final = 20  # models in a warning
_LEAVE_A_TABLE: Final = (dbt_models.TABLE, dbt_models.SEED, dbt_models.INCREMENTAL, dbt_models.MICROBATCH)


class ChangedModelView(msgspec.Struct, frozen=True):
    """A dbt model that keeps its old rows or its old query after an apply, and is then out of date."""

    id: str
    cause: OutdatedCause


@dataclass(frozen=True)
class ModelEffects:
    """What an apply does to the models of one job.

    Attributes:
        outdated: those that are then out of date for all days.
        old: those that it gives old code; None = there are none.
        converted: the tables that become incremental, and so keep the rows of their former model.
        warnings: each with the key of the job file that it concerns.
    """

    outdated: list[ChangedModelView] = field(default_factory=list)
    old: OldModelsView | None = None
    converted: Sequence[str] = ()
    warnings: list[tuple[str, str]] = field(default_factory=list)


class ModelChanges:
    """Compares new versions of a project's jobs with the applied ones. Use it before the request changes the table."""

    def __init__(self, context: Context, catalog: Catalog, project: str, reach: Reach) -> None:
        self._context = context
        self._catalog = catalog
        self._project = project
        self._reach = reach
        self._applied = AppliedModels(context, catalog)

    async def planned(self, old: JobBlob | None, new: JobBlob, asset: bytes | None) -> ModelEffects:
        """Return what applying a job would do. asset: its new listing, if it has one."""
        effects = ModelEffects() if asset is None else await self._of_listing(old, new, asset, for_plan=True)
        effects.warnings.extend(await self._below_revision(new, ()))
        return effects

    async def before_apply(self, changed: Mapping[str, JobBlob]) -> tuple[Problem, ...]:
        """Note in their ledgers which tables of some jobs become incremental, and return the warnings of their apply.

        That note has no effect until the job is stored, so a failed apply does no harm. Raises Refusal, BlobError.
        """
        revised = [(self._project, name) for name, blob in changed.items() if self._is_revised(blob)]
        problems: list[Problem] = []
        for name, blob in changed.items():
            warnings = await self._below_revision(blob, revised)
            digest = listing_digest(blob)
            row = self._catalog.applied(self._project, name)
            if digest is not None and row is not None:
                old = (await self._catalog.job_blobs([row])).get(row.spec)
                effects = await self._of_listing(old, blob, await self._context.load(digest), for_plan=False)
                await self._note_converted((self._project, name), effects.converted)
                warnings += effects.warnings
            problems += [warning_at(blob, key, text) for key, text in warnings]
        return tuple(problems)

    # -- the job's own models ------------------------------------------------------------------------------------------

    async def _of_listing(self, old: JobBlob | None, new: JobBlob, asset: bytes, *, for_plan: bool) -> ModelEffects:
        """Return the effects of a job's new listing. Only a plan needs `outdated`."""
        table = self._catalog.table
        key = self._project, new.job.name
        has_run = has_ledger(table, key) or (has_record(table, key) and not record_of(table, key).states.is_empty)
        if not has_run or not keeps_ledger(new.job):
            return ModelEffects()
        before = await self._former_models(old)
        try:
            graph = await asyncio.to_thread(dbt_models.decode, asset)
        except ValueError:  # the checks of the job report it
            return ModelEffects()
        touched = [model for model in graph.models if _has_new_ancestry(before.get(model.table), model)]
        converted = [model for model in graph.models if _becomes_incremental(before.get(model.table), model)]
        if not (for_plan or touched or converted):
            return ModelEffects()

        listing = await asyncio.to_thread(Listing, self._project, graph)
        stored = await asyncio.to_thread(_stored, record_of(table, key).ledger, first_ledger(table, key))
        # A model that was incremental at its last build has kept its entry.
        new_tables = [name for model in converted if (name := listing.table(model.table)) not in stored.tables]
        draft = await asyncio.to_thread(
            compared_draft, _with_converted(stored, new_tables), listing, new.job.revision or 1
        )
        causes = draft.for_all_days()
        keeping = listing.flow.keeping
        outdated = [ChangedModelView(model.id, causes[name]) for name, model in keeping.items() if name in causes]
        with_old_code = draft.with_old_code()
        touched_ids = {model.id for model in touched}
        if not any(keeping[name].id in touched_ids for name in with_old_code):  # an earlier apply has named them
            return ModelEffects(outdated, None, new_tables)
        view = await self._applied.view(key, listing, with_old_code, self._reach)
        task = next(iter(dbt_models.asking_tasks(new.job).values()), new.job.task)
        warning = f"{task_path(task)}.config.{dbt_models.KEY}", self._warning_on_old_code(key, view)
        return ModelEffects(outdated, view, new_tables, [warning])

    async def _former_models(self, old: JobBlob | None) -> dict[str, Model]:
        """Return the models of the applied version of a job, by their tables as written; none if they are unknown."""
        digest = None if old is None else listing_digest(old)
        try:
            data = b"" if digest is None else await self._context.load(digest)
            graph = await asyncio.to_thread(dbt_models.decode, data) if data else Graph()
        except BlobError, ValueError:  # this apply replaces the lost version
            return {}
        return {model.table: model for model in graph.models}

    def _warning_on_old_code(self, key: JobKey, view: OldModelsView) -> str:
        names = [model.id.split(".", 2)[-1] for model in view.models[:_NAMED_MAX]]
        more = f" and {view.count - len(names)} more" if view.count > len(names) else ""
        text = (
            "a macro or parent model changed, "
            f"so these incremental models contain rows built by old code: {', '.join(names)}{more}"
        )
        if view.readers:
            text += f"; downstream: {listed([path.removeprefix(f'{self._project}/') for path in view.readers])}"
        if view.command:
            return f"{text}; to rebuild them: {view.command}"
        return f"{text}; prime never refreshes them, see `prime job code {key[1]}`"

    async def _note_converted(self, key: JobKey, tables: Sequence[str]) -> None:
        """Store that some tables are out of date once they are incremental. Raises Refusal."""
        if not tables:
            return

        async def store() -> None:
            table = self._catalog.table
            data = record_of(table, key).ledger
            stored = await asyncio.to_thread(_stored, data, first_ledger(table, key))
            ledger = await asyncio.to_thread(ledger_rows.encode, _with_converted(stored, tables))
            await self._context.propose(c.PutLedger(self._context.now_ms(), path_of(key), version_of(data), ledger))

        await retry_on("stale", store, TRIES)

    # -- the models below a load ---------------------------------------------------------------------------------------

    def _is_revised(self, new: JobBlob) -> bool:
        schedule = schedule_of(self._catalog.table, (self._project, new.job.name))
        return schedule is not None and schedule.terms.revision != (new.job.revision or 1)

    async def _below_revision(self, new: JobBlob, revised: Sequence[JobKey]) -> list[tuple[str, str]]:
        """Warn of the models that are trusted to take all days that a new revision of a load restates.

        `revised` has the jobs that get a new revision too, which outdates all their models.
        """
        table = self._catalog.table
        load = self._project, new.job.name
        if not self._is_revised(new) or job_links.is_written_build(table, load):
            return []
        warnings = []
        for key in job_links.across_builds(table, load, job_links.downstreams):
            if key in revised or not self._reach.has_job(table, key):
                continue
            try:
                job = await self._applied.job(key)
            except BlobError, Refusal, ValueError:  # `prime problems` reports that its models cannot be checked
                continue
            if job is not None and (tables := trusted_tables(job, load)):
                what = f"the restated days of {relative_name(self._project, load)}"
                warnings.append(("revision", warning_on_trust(job, tables, what)))
        return warnings


def _has_new_ancestry(old: Model | None, new: Model) -> bool:
    """Return whether a model that keeps rows or a query gets other macros, parents or SQL."""
    if old is None or not (new.is_incremental or new.is_materialized):
        return False
    return bool(old.ancestry) and old.ancestry != new.ancestry


def _becomes_incremental(old: Model | None, new: Model) -> bool:
    """Return whether dbt will add to a table that each build has replaced so far."""
    return old is not None and new.is_incremental and old.kind in _LEAVE_A_TABLE and not old.is_incremental


def _stored(data: bytes, first: Ledger) -> Ledger:
    return ledger_rows.decode(data) if data else first


def _with_converted(ledger: Ledger, tables: Sequence[str]) -> Ledger:
    """Return a ledger in which some tables have an advisory gap as soon as they are incremental."""
    gaps = dict.fromkeys(tables, OutdatedCause.CHANGED) | ledger.origins.gaps
    return replace(ledger, origins=replace(ledger.origins, gaps=gaps))
