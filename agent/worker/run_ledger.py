"""The worker's part in the ledger of a dbt job: it stores it before and after each attempt (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
import logging
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.environment import env_of
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.reads import JobKey
from agent.jobspec.render.resources import listed_tasks
from agent.jobspec.tables import dbt_models
from agent.lineage import ledger_rows
from agent.lineage.corrections import ModelReaders
from agent.lineage.dbt_attempts import DbtAttempt
from agent.lineage.ledger_rows import Backfill, Ledger
from agent.lineage.ledger_sources import DbtJob, News, can_have_ledger, find_news, first_ledger
from agent.lineage.listing import Listing
from agent.lineage.native_refresh import is_native_refresh
from agent.lineage.readers import Readers
from agent.migrations.old_repairs import with_old_repairs
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.handlers.ledgers import version_of
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import InstanceState, Run
from agent.store.errors import StoreError
from agent.util.dbt_report import Results
from agent.util.pacing import paced
from agent.util.recent import Recent
from agent.worker.applied_jobs import AppliedJobs
from agent.worker.attempt import EndNote, LocalAttempt
from agent.worker.reporter import Reporter
from prime._contract import NOT_INSTALLED, WRONG_CONFIG
from prime._dbt_contract import DAYS, LISTING, OLD_CODE, ORDERS, OWN_CONFIG, REFRESH

log = logging.getLogger(__name__)

AGAIN_S: Final = 1.0  # between two proposals of a ledger
END_S: Final = 60.0  # the end of an attempt waits no longer. It then counts as one without results
LISTINGS_BYTES_MAX: Final = 16 * 1024 * 1024  # P12: of the listings in memory


class _Outputs(msgspec.Struct, frozen=True):
    results: Results | None = None


class _Reading(NamedTuple):
    """An attempt with the ledger of its job. data: the stored bytes."""

    attempt: DbtAttempt
    data: bytes
    stored: Ledger
    news: News


class RunLedgers:
    """The ledgers of one worker's runs."""

    def __init__(self, replica: Replica, renderer: Renderer, reporter: Reporter) -> None:
        self._replica = replica
        self._renderer = renderer
        self._reporter = reporter
        self._listings = Recent[tuple[str, str], Listing](LISTINGS_BYTES_MAX)

    @property
    def _jobs(self) -> AppliedJobs:
        return AppliedJobs(self._replica, self._renderer.blobs, self._reporter.network)

    async def begin(self, attempt: LocalAttempt) -> dict[str, bytes]:
        """Store the start of an attempt, and return the file with its orders, if any. Raises BlobError, ValueError."""
        while not attempt.stop.is_set():
            reading = await self._read(attempt, is_ending=False)
            if reading is None:
                break
            ledger, orders = await asyncio.to_thread(reading.attempt.begin, reading.stored, reading.news)
            if await self._put(attempt, reading, ledger):
                return {ORDERS: msgspec.json.encode(orders)}
        return {}

    async def end(self, attempt: LocalAttempt, note: EndNote) -> None:
        """Store the end of an attempt. Raises nothing: without the entry, the ledger assumes the worst."""
        if self._run_of(attempt) is None:
            return
        try:
            async with asyncio.timeout(END_S):
                await self._end(attempt, note)
        except (TimeoutError, StoreError, ValueError) as error:
            log.warning("a ledger lacks the end of an attempt", extra={**attempt.fields(), "error": repr(error)})

    async def _end(self, attempt: LocalAttempt, note: EndNote) -> None:
        ran = note.started_at_ms is not None and note.exit_code not in (WRONG_CONFIG, NOT_INSTALLED)

        def ended(reading: _Reading) -> Ledger:
            results = msgspec.json.decode(note.outputs or b"{}", type=_Outputs).results
            return reading.attempt.end(reading.stored, reading.news, results, ran=ran, succeeded=note.reason is None)

        while True:
            reading = await self._read(attempt, is_ending=True)
            if reading is None or reading.stored.attempt(attempt.key) is None:
                return
            if await self._put(attempt, reading, await asyncio.to_thread(ended, reading)):
                return

    async def _put(self, attempt: LocalAttempt, reading: _Reading, ledger: Ledger) -> bool:
        """Propose a ledger. Return False if it must be made again, as after a change by another attempt."""
        data = await asyncio.to_thread(ledger_rows.encode, ledger)
        restated = 0 if ledger.restated == reading.stored.restated else ledger.restated[-1].index
        key = "/".join(reading.attempt.job.key)
        command = c.PutLedger(self._replica.clock_ms(), key, version_of(reading.data), data, restated)
        try:
            code = (await self._replica.propose(command)).code
        except Refusal as refusal:
            code = refusal.code
        if code not in ("ok", "stale"):
            log.warning("a ledger is not accepted yet", extra={**attempt.fields(), "code": code})
            await asyncio.sleep(AGAIN_S)
        return code == "ok"

    def _run_of(self, attempt: LocalAttempt) -> Run | None:
        """Return the run of an attempt if its job can have a ledger, and is still in the run's namespace (P8)."""
        table = self._replica.table
        run = table.rows.runs.get(attempt.run_id)
        if run is None or not can_have_ledger(table, (run.project, run.job)):
            return None
        row = table.rows.jobs.get(run.project, {}).get(run.job)
        return run if row is not None and row.namespace == run.namespace else None

    async def _read(self, attempt: LocalAttempt, *, is_ending: bool) -> _Reading | None:
        """Return an attempt with the present ledger, or None if it concerns no ledger."""
        while True:
            found = await self._dbt_attempt(attempt)
            if found is None:
                return None
            table = self._replica.table
            if can_have_ledger(table, found.job.key):  # else the job was renamed or changed meanwhile
                break
        data = table.rows.records["/".join(found.job.key)].ledger
        stored = ledger_rows.decode(data) if data else first_ledger(table, found.job.key)
        news = await paced(find_news(table, found.job, stored, attempt.key if is_ending else None))
        return _Reading(found, data, stored, news)

    async def _dbt_attempt(self, attempt: LocalAttempt) -> DbtAttempt | None:
        run = self._run_of(attempt)
        instance = None if run is None else run.instance(attempt.instance)
        if run is None or instance is None:
            return None
        bundle = await asyncio.to_thread(self._renderer.bundle, run.bundle)
        if instance.plan.in_job not in listed_tasks(bundle) or LISTING not in bundle.assets:
            return None
        table = self._replica.table
        job = await DbtJob.read(table, (run.project, run.job), Readers(table, self._jobs.windows), self._listing_of)
        if job is None:
            return None

        of_tick = run.origin in TICK_ORIGINS
        days = bundle.overrides.get(DAYS) if instance.left is None else None  # else an earlier attempt has entered them
        successes = (one.plan for one in run.instances if one.state is InstanceState.SUCCESS)
        listing = await self._listing(run.project, bundle.assets[LISTING])
        return DbtAttempt(
            key=attempt.key,
            builder=(instance.plan.in_job, instance.plan.item),
            job=job,
            readers=ModelReaders(table, job.key, job.listing),
            listing=listing,
            revision=run.revision,
            mode=dbt_models.modes_of(with_old_repairs(bundle.job), listing.graph)[instance.plan.in_job],
            asked=msgspec.json.decode(bundle.overrides.get(REFRESH, "[]"), type=frozenset[str]),
            asks_for_old_code=OLD_CODE in bundle.overrides,
            backfill=msgspec.json.decode(days, type=Backfill) if days else None,
            of_tick=of_tick,
            has_own_config=_has_own_config(bundle, listing, job.reader.own.bundle.job, of_tick=of_tick),
            succeeded={(plan.in_job, plan.item) for plan in successes},
        )

    async def _listing_of(self, key: JobKey) -> Listing | None:
        blob = await self._jobs.job(key)
        assets = {} if blob is None else dbt_models.assets_of(blob.job, blob.assets)
        return await self._listing(key[0], assets[LISTING]) if assets else None

    async def _listing(self, project: str, asset: str) -> Listing:
        if (found := self._listings.get((project, asset))) is not None:
            return found
        data = await self._jobs.blob("asset", asset)
        found = await asyncio.to_thread(lambda: Listing(project, dbt_models.decode(data)))
        return self._listings.put((project, asset), found, len(data))


def _has_own_config(bundle: Bundle, listing: Listing, applied: JobSpec, *, of_tick: bool) -> bool:
    """Return whether a run has `--config` or `--asset`, or is made from a file with another config.

    The config with which a manual run refreshes models on dbt 2 does not count.
    """
    harmless = OWN_CONFIG
    if not of_tick and is_native_refresh(bundle.overrides, listing):
        harmless = frozenset(bundle.overrides) | OWN_CONFIG
    if bundle.own_assets or bundle.overrides.keys() - harmless:
        return True
    return not of_tick and _configs(bundle.job, harmless) != _configs(applied, harmless)


def _configs(job: JobSpec, left_out: frozenset[str]) -> set[tuple[str, str, str]]:
    configs = {name: env_of(job, task) | task.config for name, task in tasks_of(job).items()}
    entries = ((name, key, value) for name, config in configs.items() for key, value in config.items())
    return {entry for entry in entries if entry[1] not in left_out}
