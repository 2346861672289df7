"""Which dbt models of a job keep old code, and the command that rebuilds them (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from agent.jobspec.job_blob import JobBlob
from agent.jobspec.tables import dbt_models
from agent.lineage import job_links, ledger_rows
from agent.lineage.corrections import ModelReaders
from agent.lineage.job_keys import path_of, record_of, relative_name, schedule_of
from agent.lineage.ledger import Draft
from agent.lineage.ledger_rows import Ledger
from agent.lineage.ledger_sources import DbtJob, can_have_ledger
from agent.lineage.listing import Listing, identity
from agent.lineage.native_refresh import native_refresh
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices
from agent.util.table_names import whole_name
from prime._dbt_contract import LISTING

MODELS_MAX: Final = 200  # in one view (P12)
READERS_MAX: Final = 100


class OldModelView(msgspec.Struct, frozen=True):
    """A dbt model with old code. `refreshable`: false if prime never refreshes it, so that it needs a dismissal."""

    id: str
    table: str
    refreshable: bool


class OldModelsView(msgspec.Struct, frozen=True):
    """The models of a dbt job whose rows were built before a change of a macro or a parent model.

    - `count`: their number. `models` has the first 200.
    - `readers`: the first 100 jobs that read them or a table below, as `project/job`.
    - `command`: the repair that rebuilds them and runs these readers; "" if prime may refresh none. With dbt 2,
      it is the run that rebuilds them, after which the readers are stale.
    """

    count: int
    models: list[OldModelView]
    readers: list[str]
    command: str


def listing_digest(blob: JobBlob) -> str | None:
    """Return the hash of the asset with a job's dbt models, or None if it has none."""
    return dbt_models.assets_of(blob.job, blob.assets).get(LISTING)


def has_ledger(table: Table, key: JobKey) -> bool:
    """Return whether a job has stored a ledger, and can still keep it."""
    return bool(record_of(table, key).ledger) and can_have_ledger(table, key)


def compared_draft(stored: Ledger, listing: Listing, revision: int) -> Draft:
    """Return a stored ledger with what the code and the revision of a job outdate. It lacks the loads since then."""
    draft = Draft(stored, listing.flow, pause_ms=0)
    if stored.revision != revision:
        draft.revise()
    draft.compare_code(listing.flow.keeping)
    draft.origins.pass_gaps_on()
    return draft


class AppliedModels:
    """Reads the dbt models of applied jobs, for one request. Its coroutines raise BlobError, Refusal and ValueError."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._listings: dict[JobKey, Listing | None] = {}

    async def listing(self, key: JobKey) -> Listing | None:
        """Return the models of an applied job, or None if it has none."""
        if key not in self._listings:
            row = self._catalog.applied(*key)
            digest = None if row is None else listing_digest(await self._catalog.job_blob(row))
            data = None if digest is None else await self._context.load(digest)
            self._listings[key] = None if data is None else await asyncio.to_thread(_listing_of, key, data)
        return self._listings[key]

    async def job(self, key: JobKey) -> DbtJob | None:
        """Return a dbt job with the jobs above it, or None if it has no ledger."""
        if not has_ledger(self._catalog.table, key):
            return None
        return await DbtJob.read(self._catalog.table, key, self._catalog.readers(), self.listing)

    async def draft(self, key: JobKey) -> Draft | None:
        """Return `compared_draft` for a job as it is applied, or None if it has no ledger."""
        table = self._catalog.table
        listing = await self.listing(key) if has_ledger(table, key) else None
        schedule = schedule_of(table, key)
        if listing is None or schedule is None:
            return None
        stored = await asyncio.to_thread(ledger_rows.decode, record_of(table, key).ledger)
        return await asyncio.to_thread(compared_draft, stored, listing, schedule.terms.revision)

    async def with_old_code(self, key: JobKey, reach: Reach) -> OldModelsView | None:
        """Return the models of a job that have old code, which can be none. None = the job has no ledger."""
        draft = await self.draft(key)
        listing = self._listings.get(key)
        if draft is None or listing is None:
            return None
        return await self.view(key, listing, draft.with_old_code(), reach)

    async def view(self, key: JobKey, listing: Listing, old: Sequence[str], reach: Reach) -> OldModelsView:
        """Return the view of a job's tables that have old code. A plan passes a listing that is not applied yet."""
        if not old:
            return OldModelsView(0, [], [], "")
        table = self._catalog.table
        flow = listing.flow
        native = native_refresh(key, listing, old, unbuilt=listing.of)  # any parent may be the one with new code
        models = []
        for name in old[:MODELS_MAX]:
            model = flow.keeping[name]
            refreshable = flow.may_refresh(name) or name in native.tables
            models.append(OldModelView(model.id, whole_name(model.table, listing.project), refreshable))
        readers = ModelReaders(table, key, listing).of(old)
        paths = [path_of(job) for job in readers if reach.has_job(table, job)]
        if not any(map(flow.may_refresh, old)):
            return OldModelsView(len(old), models, paths[:READERS_MAX], native.command)
        jobs = [job for job in _dbt_jobs_above(table, key, flow.above(old)) if reach.has_job(table, job)]
        names = [relative_name(listing.project, job) for job in (*jobs, key)]
        words = ["prime", "repair", *names, "--old-code", "--full-refresh"]
        if await readers_need_older(self._catalog, readers):
            words.append("--older")
        return OldModelsView(len(old), models, paths[:READERS_MAX], shlex.join(words))


async def readers_need_older(catalog: Catalog, readers: Collection[JobKey]) -> bool:
    """Return whether a repair runs the old ticks of some readers, or of the jobs below, only with `--older`."""
    async for key in in_slices(breadth_first(readers, lambda job: job_links.downstreams(catalog.table, job))):
        windows = await catalog.windows(*key)
        if windows is not None and windows.kind.may_need_older:
            return True
    return False


def _listing_of(key: JobKey, asset: bytes) -> Listing:
    return Listing(key[0], dbt_models.decode(asset))


def _dbt_jobs_above(table: Table, key: JobKey, inputs: Collection[str]) -> list[JobKey]:
    """Return the dbt jobs from which some inputs of a job come. A changed parent there must be built first."""
    found = set()
    for upstream in job_links.upstreams(table, key):
        if not has_ledger(table, upstream):
            continue
        if any(identity(name) in inputs for name in job_links.written_by(table, upstream)):
            further = job_links.across_builds(table, upstream, job_links.upstreams)
            found |= {upstream, *(job for job in further if has_ledger(table, job))}
    return sorted(found)
