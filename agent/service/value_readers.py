"""The ticks that read a large value, by which an agent chooses what gives way first (docs/design/data.md#values)."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Final

from agent.errors import Refusal
from agent.jobspec.reads import readers
from agent.leader.schedules.timelines import timeline_of
from agent.lineage import job_links
from agent.lineage.builds import newest_tick
from agent.lineage.job_keys import job_of, path_of, record_of, schedule_of
from agent.lineage.readers import upstream_keys
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import RUN_SUCCESSFUL
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.ticks import job_names
from agent.runtable.ticks.replay_ticks import claimants
from agent.runtable.ticks.tick_data import has_newer_data, is_stale
from agent.runtable.ticks.tick_record import state_of
from agent.service.jobs.catalog import Catalog
from agent.store.disk_budget import Demand
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.value_file import Held

AHEAD_MS: Final = 400 * 86_400_000  # after a tick, in which its readers are sought
TICKS_MAX: Final = 50  # of one reader that are looked at, beside its last one
KNOWN_MAX: Final = 20_000
_DONE: Final = frozenset({TickState.SUCCESS, TickState.SKIPPED, TickState.FORGOTTEN})
_Tick = tuple[str, str, int]


class ValueReaders:
    """The readers of values. They are remembered until a job changes."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._job_changes = -1
        self._known: dict[_Tick, list[_Tick]] = {}
        self._needing_latest: set[JobKey] = set()  # the readers whose success closes their earlier ticks

    async def demand(self, held: Held) -> Demand:
        """Return how much a value is still wanted."""
        table = self._catalog.table
        job = job_names.meant(table, f"{held.project}/{held.job}").partition("/")[2]
        tick = (held.project, job, held.tick_ms)
        if (state := state_of(table, *tick)) is TickState.MARKED_FAILED:
            return Demand.SPENT
        if state is not TickState.SUCCESS:  # a repair keeps the values of successful steps
            if any(claimants(table, *tick)):
                return Demand.AWAITED
            return Demand.NO_READER if self._is_on_demand_result(held, tick) else Demand.OPEN
        key = held.project, job
        if job_links.may_be_build(table, key) and newest_tick(table, key, timeline_of(table, *key)) == held.tick_ms:
            return Demand.AWAITED  # it stands for all earlier ticks
        found = await self._known_readers(tick)
        if found is None:  # it is neither first nor last
            return Demand.OPEN
        return max(map(self._demand_of, found), default=Demand.NO_READER)

    async def unread_batches(self, job: JobKey, values: Iterable[Held]) -> list[Held]:
        """Return those results of a job that its state has moved past, and that a consumer has yet to read."""
        table = self._catalog.table
        key = job_of(job_names.meant(table, path_of(job)))
        schedule = schedule_of(table, key)
        if schedule is None or not schedule.terms.has_state:
            return []
        unread = []
        async for held in in_slices([held for held in values if not held.spare]):
            if state_of(table, *key, held.tick_ms) is TickState.SUCCESS:
                found = await self._known_readers((*key, held.tick_ms))
                if found is None or any(map(self._has_yet_to_read, found)):
                    unread.append(held)
        return unread

    async def oldest_unread_ms(self) -> int | None:
        """Return the oldest tick of a job with state that a consumer has failed to read, or None.

        A small batch is stored with its run, so the history must keep that run.
        """
        table = self._catalog.table
        unread = []
        with_state = [job_of(path) for path, schedule in table.rows.schedules.items() if schedule.terms.has_state]
        async for key in in_slices(with_state):
            for reader in job_links.downstreams(table, key):
                record = record_of(table, reader)
                for after_ms, through_ms, state in record.states.within():
                    if state not in _DONE and state is not TickState.NONE:
                        spans = record.dismissed.within(after_ms, through_ms)
                        for span in (one for one in spans if one.state is TickState.NONE):
                            unread += await self._first_unread(key, span)
        return min(unread, default=None)

    async def _first_unread(self, key: JobKey, span: Span) -> list[int]:
        """Return the first successful tick of a job whose batch is unread, among those that a reader's span covers."""
        table = self._catalog.table
        for after_ms, through_ms, state in record_of(table, key).states.within(span.after_ms, span.through_ms):
            ticks = timeline_of(table, *key).within(after_ms, through_ms) if state is TickState.SUCCESS else ()
            async for tick_ms in in_slices(islice(ticks, TICKS_MAX)):
                if any(map(self._has_yet_to_read, await self._known_readers((*key, tick_ms)) or ())):
                    return [tick_ms]
        return []

    def _has_yet_to_read(self, reader: _Tick) -> bool:
        """Return whether a consumer's tick is still needed: it has neither succeeded nor been closed."""
        table = self._catalog.table
        project, name, tick_ms = reader
        record = record_of(table, (project, name))
        if state_of(table, *reader) in _DONE or record.dismissed.covers(tick_ms):
            return False
        if record.states.at(tick_ms) is TickState.NONE or (project, name) in self._needing_latest:
            return not has_newer_data(table, *reader)  # it is older than its job, or a later tick has superseded it
        return True

    async def _known_readers(self, tick: _Tick) -> list[_Tick] | None:
        """Return the ticks that read the value of a tick, or None if a job cannot be read just now."""
        table = self._catalog.table
        if self._job_changes != table.job_changes or len(self._known) > KNOWN_MAX:
            self._job_changes = table.job_changes
            self._known = {}
        known = self._known
        if tick not in known:
            with suppress(Refusal, BlobError, ValueError):
                known[tick] = await self._readers(tick[:2], tick[2])
        return known.get(tick)

    def _is_on_demand_result(self, held: Held, tick: _Tick) -> bool:
        """Return whether a value comes from a run without a tick, and neither its retry nor a pipeline may read it."""
        table = self._catalog.table
        row = table.rows.finished.get(held.run)
        if row is None:
            return state_of(table, *tick) is TickState.NONE
        has_readers = bool(row.pipeline) and any(job_links.downstreams(table, tick[:2]))
        return row.state in RUN_SUCCESSFUL and not has_readers

    async def _readers(self, key: JobKey, tick_ms: int) -> list[_Tick]:
        table = self._catalog.table
        jobs = self._catalog.readers()
        found = list[_Tick]()
        for reader in job_links.downstreams(table, key):
            job = await jobs.of_job(reader)
            if job is None or key not in map(upstream_keys(table, job.own.bundle).get, job.own.bundle.job.inputs or ()):
                continue
            if job.own.kind.closes_earlier:
                self._needing_latest.add(reader)
            else:
                self._needing_latest.discard(reader)
            for first_ms, last_ms in readers(job, key, tick_ms - 1, tick_ms, tick_ms + AHEAD_MS):
                ticks = {*job.own.timeline.listed(first_ms - 1, last_ms, TICKS_MAX), last_ms}
                found += ((*reader, one) for one in ticks)
        return found

    def _demand_of(self, reader: _Tick) -> Demand:
        table = self._catalog.table
        state = state_of(table, *reader)
        if reader[2] > table.rows.time_ms or state is TickState.RUNNING or any(claimants(table, *reader)):
            return Demand.AWAITED
        has_read = state in (TickState.SUCCESS, TickState.SKIPPED) and not is_stale(table, *reader)
        return Demand.SPENT if has_read else Demand.OPEN
