"""The notes of a refresh by hand: which readers keep their data, and the commands that update them."""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import Final
from zoneinfo import ZoneInfo

from agent.errors import Refusal
from agent.jobspec.data_windows import DataDays, data_of
from agent.jobspec.timeline import BEGINNING_MS
from agent.lineage import job_links
from agent.lineage.builds import newest_tick
from agent.lineage.changes import ignores_changes
from agent.lineage.corrections import ModelReaders
from agent.lineage.exemptions import refresh_command
from agent.lineage.job_keys import has_record, record_of, relative_name
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import FOR_EVER, TickState
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.models.applied import AppliedModels, readers_need_older
from agent.store.errors import BlobError
from agent.util.text import listed
from agent.util.timestamps import moment
from prime._dbt_contract import OWN_CONFIG, REFRESH, SELECT

READERS_MAX: Final = 20  # in the commands (P12)


class RefreshedReaders:
    """The readers of an applied dbt job. A refresh makes them stale only where prime knew that a model was wrong."""

    def __init__(self, context: Context, catalog: Catalog, key: JobKey, reach: Reach) -> None:
        self._catalog = catalog
        self._table = catalog.table
        self._models = AppliedModels(context, catalog)
        self._key = key
        self._reach = reach

    async def notes(self, config: Mapping[str, str]) -> list[str]:
        """Return the notes for a manual run with some config. There are none unless it refreshes a model."""
        if REFRESH not in config:
            return []
        try:
            return await self._notes(frozenset(json.loads(config[REFRESH])), config)
        except (BlobError, Refusal, ValueError) as error:
            return [f"downstream jobs keep their existing data; cannot list them right now: {error}"]

    async def _notes(self, ids: Collection[str], config: Mapping[str, str]) -> list[str]:
        """Return the notes for a refresh of some models."""
        listing = await self._models.listing(self._key)
        if listing is None:
            return []
        refreshed = {table for table, models in listing.of.items() if models[0].id in ids}
        restated = refreshed & await self._restated_by_refresh(config)
        readers = ModelReaders(self._table, self._key, listing)
        turning_stale = self._with_those_behind_builds(readers.of(restated))
        keeping = [key for key in self._with_those_behind_builds(readers.of(refreshed)) if key not in turning_stale]
        if not keeping:
            return []
        names = listed([self._name(key) for key in keeping], READERS_MAX)
        notes = [f"these downstream jobs keep their data, except for days when a model was out of date: {names}"]
        for key in keeping[:READERS_MAX]:
            command = await self._refresh_below(key, refreshed)
            if command:
                notes.append(f"to rebuild the incremental models of {self._name(key)} afterwards: {command}")
        if command := await self._backfill(keeping[:READERS_MAX]):
            notes.append(f"to rerun them afterwards: {command}")
        return notes

    async def _restated_by_refresh(self, config: Mapping[str, str]) -> set[str]:
        """Return the tables whose refresh in a run with some config makes all days of their readers stale."""
        job = await self._models.job(self._key)
        draft = await self._models.draft(self._key)
        has_own_config = not config.keys() <= OWN_CONFIG
        if job is None or draft is None or has_own_config:
            return set()
        old_parents = set().union(*job.old_inputs.values())
        if SELECT in config:  # it may leave out a parent that has yet to get its new code
            old_parents.update(draft.origins.awaiting_build())
        rebuilt = set(draft.with_old_code()) - job.listing.flow.below(old_parents)
        return rebuilt | draft.for_all_days().keys()

    def _with_those_behind_builds(self, readers: Sequence[JobKey]) -> list[JobKey]:
        """Return those of some readers that the caller may see, with the jobs that read them if they are builds."""
        found = dict.fromkeys(readers)
        for key in readers:
            if job_links.may_be_build(self._table, key):
                found |= dict.fromkeys(job_links.across_builds(self._table, key, job_links.downstreams))
        return [key for key in found if self._reach.has_job(self._table, key)]

    async def _refresh_below(self, key: JobKey, refreshed: Collection[str]) -> str:
        """Return the command that refreshes the models of a reader below some tables; "" if it has none."""
        job = await self._models.job(key)
        if job is None:
            return ""
        flow = job.listing.flow
        return refresh_command(job, flow.below(job.entrances(self._key, refreshed)) & flow.incremental.keys())

    async def _backfill(self, readers: Sequence[JobKey]) -> str:
        """Return the command that repeats all successes of some readers, except those with `on_stale: ignore`."""
        days = {key: found for key in readers if (found := await self._days_of_successes(key)) is not None}
        if not days:
            return ""
        # One run of a build covers all days, so its own do not count.
        daily = [found for key, found in days.items() if not job_links.is_written_build(self._table, key)]
        first = min(found.first for found in daily or days.values())
        last = max(found.last for found in daily or days.values())
        words = [
            "prime",
            "backfill",
            *map(self._name, days),
            "-p",
            self._key[0],
            "--from",
            str(first),
            "--to",
            str(last),
        ]
        words += ["--again", "--downstream"]
        if await readers_need_older(self._catalog, days):
            words.append("--older")
        return shlex.join(words)

    async def _days_of_successes(self, key: JobKey) -> DataDays | None:
        """Return the days from the first to the last success of a job, or None if it has none to repeat."""
        if not has_record(self._table, key) or ignores_changes(self._table, key):
            return None
        windows = await self._catalog.windows(*key)
        if windows is None:
            return None
        timeline = windows.timeline
        last_ms = newest_tick(self._table, key, timeline)
        if last_ms is None:
            return None
        spans = [
            span for span in record_of(self._table, key).states.back_from(FOR_EVER) if span.state is TickState.SUCCESS
        ]
        first_ms = timeline.next_ms(max(spans[-1].after_ms, BEGINNING_MS)) or last_ms
        return data_of(windows, first_ms, last_ms) or _days_of_ticks(first_ms, last_ms, windows.zone)

    def _name(self, key: JobKey) -> str:
        return relative_name(self._key[0], key)


def _days_of_ticks(first_ms: int, last_ms: int, zone: ZoneInfo) -> DataDays:
    """Return the days by which a backfill selects the ticks of a job without a window."""
    first, last = (moment(tick_ms).astimezone(zone).date() for tick_ms in (first_ms, last_ms))
    return DataDays("", first, last)
