"""The present state of the incremental models of dbt jobs. It is derived for each request, and not stored.

A job's *ledger* records which days its incremental models lack. It is stored when an attempt of the job ends. Its
*news* are the upstream changes since then. A *draft* is the ledger with its news, and the *standing* says by a draft
which models are out of date.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple
from weakref import ref

from agent.days.tables.listings import Listings
from agent.lineage import job_links, ledger_rows
from agent.lineage.corrections import ModelReaders
from agent.lineage.job_keys import path_of, record_of
from agent.lineage.ledger import Draft
from agent.lineage.ledger_rows import Backfill, Correction, Ledger
from agent.lineage.ledger_sources import DbtJob, News, can_have_ledger, find_news, first_ledger
from agent.lineage.listing import Listing
from agent.lineage.origins import tables_by_cause
from agent.lineage.standing import Standing
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import paced
from agent.util.recent import Recent

MODELS_MAX: Final = 100_000  # P12: of the jobs whose standing is in memory


class Reading(NamedTuple):
    """A stored ledger with all that is needed to bring it up to date.

    Attributes:
        data, stored: the ledger as the tick record has it, and decoded.
        news: the upstream changes that it does not have yet.
        readers: finds the jobs that read a model.
    """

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

    def standing(self, draft: Draft, *, with_old_code: bool = False) -> Standing:
        """Return which models are out of date by a draft, or because their applied SQL has changed since their build.

        It changes the draft, which must not be stored afterwards.
        """
        draft.compare_code(self.job.listing.flow.keeping)
        return Standing(self.job, draft, self.readers, with_old_code=with_old_code)


class _Known(NamedTuple):
    """The standing of a job, and all that it depends on."""

    version: object
    standing: Standing


class Ledgers:
    """The reader. Its methods raise BlobError, Refusal, and ValueError if a window cannot be computed."""

    def __init__(self, context: Context, catalog: Catalog, listings: Listings | None = None) -> None:
        self._catalog = catalog
        self._listings = listings or Listings(context, catalog)
        self._known = Recent[JobKey, _Known](MODELS_MAX)

    async def of_job(
        self,
        key: JobKey,
        *,
        loads: Mapping[JobKey, Collection[int]] | None = None,
        corrections: Mapping[JobKey, Sequence[Correction]] | None = None,
        backfill: Backfill | None = None,
        with_old_code: bool = False,
    ) -> Standing | None:
        """Return the standing of a job's models, or None if it keeps no ledger. The options look ahead for a plan.

        Args:
            loads: the ticks that run before the job.
            corrections: what other dbt jobs put right before it.
            backfill: the days that its run builds again in microbatch models.
            with_old_code: as for `Standing`.
        """
        if not can_have_ledger(self._catalog.table, key):
            return None
        looks_ahead = bool(loads or corrections or backfill or with_old_code)
        version = self._version(key)
        known = self._known.get(key)
        if not looks_ahead and known is not None and known.version == version:
            return known.standing
        reading = await self.read(key, loads)
        if reading is None:
            return None
        standing = await asyncio.to_thread(_standing, reading, corrections or {}, backfill, with_old_code=with_old_code)
        if not looks_ahead:
            self._known.put(key, _Known(version, standing), weight=len(reading.job.listing.of))
        return standing

    async def read(self, key: JobKey, loads: Mapping[JobKey, Collection[int]] | None = None) -> Reading | None:
        """Return the ledger of a job with its news, or None if it keeps none. loads: as for `of_job`."""
        table = self._catalog.table
        job = await DbtJob.read(table, key, self._catalog.readers(), self._listing_of)
        if job is None or not can_have_ledger(table, key):
            return None
        return await self.with_news(job, record_of(table, key).ledger, loads)

    async def with_news(
        self, job: DbtJob, data: bytes, loads: Mapping[JobKey, Collection[int]] | None = None
    ) -> Reading:
        """Return the reading of an encoded ledger, which is empty before the job's first attempt."""
        table = self._catalog.table
        stored = ledger_rows.decode(data) if data else first_ledger(table, job.key)
        news = await paced(find_news(table, job, stored, planned=loads))
        return Reading(job, data, stored, news, ModelReaders(table, job.key, job.listing))

    async def _listing_of(self, key: JobKey) -> Listing | None:
        """Return the dbt models of an applied job, or None if it has none."""
        return await self._listings.of_job(path_of(key))

    def _version(self, key: JobKey) -> object:
        """Return a value that changes whenever the standing of a job can change."""
        table = self._catalog.table
        sources = job_links.across_builds(table, key, job_links.upstreams)
        jobs = [key, *sources]
        records = [record_of(table, job) for job in jobs]
        last_changes = [table.changed.get(job) for job in jobs]
        # The attempt of an unfinished run can be lost at any time, so each new log entry counts meanwhile.
        has_unfinished_run = any(table.listing.newest(*key))
        log_index = table.rows.index if has_unfinished_run else None
        return ref(table), table.job_changes, records, last_changes, log_index


def _standing(
    reading: Reading,
    corrections: Mapping[JobKey, Sequence[Correction]],
    backfill: Backfill | None,
    *,
    with_old_code: bool,
) -> Standing:
    """Return which models of a job are out of date, after the refreshes and the backfill that a plan would run."""
    for source in corrections.keys() & reading.job.reader.builds.keys():
        reading.news.corrections += [(source, correction) for correction in corrections[source]]
    draft = reading.draft()
    if backfill is not None:
        draft.add_backfill(reading.job.backfilled(draft, backfill))
    draft.add_time(reading.news.at_ms)
    return reading.standing(draft, with_old_code=with_old_code)


def corrections_by_refresh(standing: Standing, *, is_asked: bool) -> list[Correction]:
    """Return which days of which tables a refresh of a dbt job would put right. For its readers, that is late data.

    Only a refresh that `is_asked` for mends advisory gaps.
    """
    tables_by_days = tables_by_cause({table: one.days for table, one in standing.binding.items() if one.refreshable})
    # The refresh has no log index yet. FOR_EVER puts it after all that has happened.
    found = [Correction(FOR_EVER, days, tuple(tables)) for days, tables in tables_by_days.items()]
    advisory = tuple(table for table, outdated in standing.mendable.items() if outdated.is_advisory)
    if is_asked and advisory:
        found.append(Correction(FOR_EVER, tables=advisory, is_advisory=True))
    return found
