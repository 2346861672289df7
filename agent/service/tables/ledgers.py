"""The present state of the incremental models of dbt jobs. It is derived for each request, and not stored."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple
from weakref import ref

from agent.lineage import job_links, ledger_rows
from agent.lineage.corrections import ModelReaders
from agent.lineage.ledger import Draft
from agent.lineage.ledger_rows import Backfill, Correction, Ledger
from agent.lineage.ledger_sources import DbtJob, News, can_have_ledger, find_news, first_ledger
from agent.lineage.listing import Listing
from agent.lineage.periods import Periods
from agent.lineage.standing import Standing
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.tables.listings import Listings
from agent.util.pacing import paced
from agent.util.recent import Recent

MODELS_MAX: Final = 100_000  # P12: of the jobs whose standing is in memory


class Reading(NamedTuple):
    """A stored ledger with all that is needed to bring it up to date. data: its bytes."""

    job: DbtJob
    data: bytes
    stored: Ledger
    news: News
    readers: ModelReaders

    def draft(self) -> Draft:
        """Return the ledger with its news."""
        draft = self.job.draft(self.stored)
        self.news.enter(self.job, draft)
        return draft

    def standing(self, draft: Draft) -> Standing:
        """Return the view of a draft, with the code that is applied. The draft must not be stored afterwards."""
        draft.compare_code(self.job.listing.flow.incremental)
        return Standing(self.job, draft, self.readers)


class Ledgers:
    """The reader. Its methods raise BlobError, Refusal, and ValueError if a window cannot be computed."""

    def __init__(self, context: Context, catalog: Catalog, listings: Listings | None = None) -> None:
        self._context = context
        self._catalog = catalog
        self._listings = listings or Listings(context, catalog)
        self._known = Recent[JobKey, tuple[object, Standing]](MODELS_MAX)

    async def of_job(
        self,
        key: JobKey,
        *,
        loads: Mapping[JobKey, Collection[int]] | None = None,
        refreshed: Mapping[JobKey, Standing] | None = None,
        backfill: Backfill | None = None,
    ) -> Standing | None:
        """Return the standing of a job's models, or None if it keeps no ledger. The options look ahead for a plan.

        Args:
            loads: the ticks that run before the job.
            refreshed: the dbt jobs that are refreshed before it.
            backfill: the config `PRIME_DAYS` of its run.
        """
        if not can_have_ledger(self._catalog.table, key):
            return None
        is_present = not (loads or refreshed or backfill)
        version = self._version(key)
        known = self._known.get(key)
        if is_present and known is not None and known[0] == version:
            return known[1]
        reading = await self.read(key, loads)
        if reading is None:
            return None
        standing = await asyncio.to_thread(_standing, reading, refreshed or {}, backfill)
        if is_present:
            self._known.put(key, (version, standing), len(reading.job.listing.of))
        return standing

    async def read(self, key: JobKey, loads: Mapping[JobKey, Collection[int]] | None = None) -> Reading | None:
        """Return the ledger of a job with its news, or None if it keeps none. loads: as for `of_job`."""
        table = self._catalog.table
        job = await DbtJob.read(table, key, self._catalog.readers(), self._listing_of)
        if job is None or not can_have_ledger(table, key):
            return None
        return await self.with_news(job, table.rows.records["/".join(key)].ledger, loads)

    async def with_news(
        self, job: DbtJob, data: bytes, loads: Mapping[JobKey, Collection[int]] | None = None
    ) -> Reading:
        """Return the reading of an encoded ledger, which is empty before the job's first attempt."""
        table = self._catalog.table
        stored = ledger_rows.decode(data) if data else first_ledger(table, job.key)
        news = await paced(find_news(table, job, stored, planned=loads))
        return Reading(job, data, stored, news, ModelReaders(table, job.key, job.listing))

    async def _listing_of(self, key: JobKey) -> Listing | None:
        return await self._listings.of_job("/".join(key))

    def _version(self, key: JobKey) -> object:
        """Return a value that changes whenever the standing of a job can change."""
        table = self._catalog.table
        jobs = [key, *job_links.across_builds(table, key, job_links.upstreams)]
        records = [table.rows.records.get("/".join(job)) for job in jobs]
        is_running = any(table.listing.newest(*key))  # an attempt can be lost at any time
        changes = [table.changed.get(job) for job in jobs]
        return ref(table), table.job_changes, records, changes, is_running and table.rows.index


def _standing(reading: Reading, refreshed: Mapping[JobKey, Standing], backfill: Backfill | None) -> Standing:
    for build in refreshed.keys() & reading.job.reader.builds.keys():
        by_days: dict[Periods, list[str]] = {}
        for table, outdated in refreshed[build].outdated.items():
            if outdated.refreshable:
                by_days.setdefault(outdated.days, []).append(table)
        for days, tables in by_days.items():
            reading.news.corrections.append((build, Correction(FOR_EVER, days, tuple(tables))))
    draft = reading.draft()
    if backfill is not None:
        draft.add_backfill(reading.job.backfilled(draft, backfill))
    draft.add_time(reading.news.at_ms)
    return reading.standing(draft)
