"""The leader's loop for the `stale` event: one message for each root cause, and one when it is resolved.

It does not predict what prime will repair by itself. It waits until that work is over, and reports what is left.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from agent.days.alerts.announcements import Place, Subscribers, Subscriptions, announce, announcement_key, endpoints_of
from agent.days.alerts.pending_work import PATIENCE_MS, PendingWork
from agent.days.alerts.problem_alerts import NAMED_MAX, TEXT_MAX
from agent.days.alerts.stale_causes import Cause, StaleCauses
from agent.days.findings import Sources
from agent.days.problems.problems import REUSE_TIME_FACTOR
from agent.days.repair.automatic import AutomaticRepairs
from agent.errors import Refusal
from agent.lineage.job_keys import job_of, record_of
from agent.runtable import levels
from agent.runtable.rows.notification_rows import Announcement, EventKind, ProblemFacts
from agent.runtable.rows.replay_rows import ReplayState
from agent.runtable.ticks import job_names
from agent.service.jobs.catalog import Catalog
from agent.service.submit.tick_alerts import TickAlerts
from agent.store.errors import StoreError
from agent.util.pacing import in_slices

log: Final = logging.getLogger("agent.service.alerts.stale_alerts")

LOOK_S: Final = 10.0  # between two looks; a message needs two that agree
IDLE_S: Final = 900.0  # the same while the table does not change

CauseId = tuple[Place, str, str, str]  # with its kind, root and detail
Announced = dict[str, Announcement]  # by endpoint


@dataclass(slots=True)
class _Watch:
    """Since when a cause has had the same oldest part, and from which log index no work has been pending for it."""

    oldest_ms: int
    since_ms: int
    settled_index: int | None = None


class StaleAlerts:
    """The loop. The run table records what was sent, so a new leader only restarts the waits."""

    def __init__(self, sources: Sources, catalog: Catalog, alerts: TickAlerts, automatic: AutomaticRepairs) -> None:
        self._sources = sources
        self._context = sources.context
        self._alerts = alerts
        self._automatic = automatic
        self._subscriptions = Subscriptions(catalog, EventKind.STALE)
        self._of_problems = Subscriptions(catalog, EventKind.PROBLEM)
        self._watches: dict[CauseId, _Watch] = {}
        self._gone: set[CauseId] = set()  # announced, and not found by the last look
        self._needs_look = False  # even if the table does not change

    async def run_forever(self) -> None:
        """Send the event while this agent leads. Ends when cancelled."""
        replica = self._context.replica
        took_s = 0.0
        while True:
            await asyncio.sleep(max(LOOK_S, REUSE_TIME_FACTOR * took_s))
            changed = replica.changed()
            began_s = time.thread_time()
            try:
                await self.look()
            except (Refusal, StoreError) as error:
                log.warning("stale data cannot be checked now", extra={"error": str(error)})
                self._needs_look = True
            except Exception:  # a job must not be able to stop the leader
                log.exception("stale data cannot be announced")
            took_s = time.thread_time() - began_s
            if not self._needs_look:
                await asyncio.wait([changed], timeout=IDLE_S)

    async def look(self) -> None:
        """Compare the causes with the announcements, and propose the differences that have lasted."""
        replica = self._context.replica
        term = replica.term
        self._needs_look = replica.leads and not replica.leads_in_time
        is_active = replica.leads_in_time and replica.table.rows.level >= levels.STALE_ALERTS
        subscribers = await self._subscriptions.of_all_jobs() if is_active else {}
        announced = self._announced() if is_active else {}
        places = {*subscribers, *(place for place, _kind, _root, _detail in announced)}
        if not places:
            self._watches = {}
            self._gone = set()
            return

        tried_index = self._automatic.looked_index  # read first, so that the search sees the repairs started by then
        await self._sources.problems.newest_index()  # examines the latest results
        finder = await self._sources.problems.finder(all_needs=False)
        search = StaleCauses(self._sources, finder, places, self._of_problems)
        causes = {(cause.place, cause.kind, cause.root, cause.detail): cause for cause in await search.find()}
        self._watches = {cause_id: self._watch(cause_id, cause) for cause_id, cause in causes.items() if cause.jobs}
        repaired_ms = self._manual_repairs()
        async for cause_id, watch in in_slices(self._watches.items()):
            cause = causes[cause_id]
            if self._is_due(cause, watch, search.work, tried_index):
                rows = announced.get(cause_id, {})
                await self._send(cause, subscribers.get(cause.place, {}), rows, repaired_ms, term)
        gone = {cause_id: rows for cause_id, rows in announced.items() if cause_id not in causes}
        await self._resolve(gone, search.work, term)

    def _announced(self) -> dict[CauseId, Announced]:
        table = self._context.replica.table
        found = dict[CauseId, Announced]()
        for row in table.rows.announced.values():
            if row.facts.event is EventKind.STALE:
                cause_id = ((row.project, row.namespace), row.facts.kind, job_names.meant(table, row.root), row.problem)
                found.setdefault(cause_id, {})[row.endpoint] = row
        return found

    def _manual_repairs(self) -> dict[str, int]:
        """Return by job when the last successful repair or backfill of an operator ended."""
        ended_ms = dict[str, int]()
        for replay in self._context.replica.table.rows.replays.values():
            terms = replay.plan.repair
            if terms is None or terms.automatic or replay.state is not ReplayState.SUCCESS:
                continue
            for job in replay.plan.jobs:
                path = f"{job.project}/{job.job}"
                ended_ms[path] = max(ended_ms.get(path, 0), replay.finished_at_ms or 0)
        return ended_ms

    def _watch(self, cause_id: CauseId, cause: Cause) -> _Watch:
        watch = self._watches.get(cause_id)
        if watch is None or watch.oldest_ms != cause.oldest_ms:
            return _Watch(cause.oldest_ms, self._context.now_ms())
        return watch

    def _is_due(self, cause: Cause, watch: _Watch, work: PendingWork, tried_index: int) -> bool:
        """Update a watch, and return whether prime has had its chance to resolve the cause."""
        table = self._context.replica.table
        if self._context.now_ms() - watch.since_ms > PATIENCE_MS:
            return True
        if cause.may_pass:
            watch.settled_index = None
            return False
        if watch.settled_index is None:
            watch.settled_index = table.rows.index
            self._needs_look = True
            return False
        automatic = filter(work.repairs_itself, cause.involved)
        last_repairs = [record_of(table, job_of(path)).refreshed_index for path in automatic]
        if last_repairs and tried_index < max(watch.settled_index, *last_repairs):
            self._needs_look = True  # an automatic repair may be about to start
            return False
        return True

    async def _send(
        self, cause: Cause, subscribers: Subscribers, rows: Announced, repaired_ms: Mapping[str, int], term: int
    ) -> None:
        """Notify the endpoints that have not heard of a cause, or not since an operator fixed only a part of it."""
        table = self._context.replica.table
        endpoints = dict[str, tuple[str, str]]()
        async for job in in_slices(sorted(cause.jobs)):
            for endpoint, place in endpoints_of(table, job, subscribers.get(job, ())):
                endpoints.setdefault(endpoint, (job, place))
        last_repair_ms = max((repaired_ms.get(path, 0) for path in cause.involved), default=0)
        for endpoint, (job, place) in endpoints.items():
            row = rows.get(endpoint)
            if row is not None and cause.oldest_ms <= row.facts.since_ms and last_repair_ms <= row.root_ms:
                continue
            key = row.facts.key if row else announcement_key(endpoint, f"{cause.kind}/{cause.detail}", cause.root, 0)
            try:
                await announce(self._context, key, await self._announcement(cause, key, endpoint, job, place), term)
            except (Refusal, StoreError) as error:
                log.warning("stale data was not announced", extra={"job": job, "error": str(error)})
                self._needs_look = True

    async def _announcement(self, cause: Cause, key: str, endpoint: str, path: str, place: str) -> Announcement:
        """Return the row for one endpoint, which the job `path` names at `place`. Raises Refusal, StoreError."""
        message = await cause.message() if callable(cause.message) else cause.message
        now_ms = self._context.now_ms()
        roots = [cause.root] if cause.root else sorted(cause.jobs)
        affected = sorted(set(cause.jobs).difference(roots))
        facts = ProblemFacts(
            key=key,
            kind=cause.kind,
            why=message.why[:TEXT_MAX],
            error=message.error,
            exception=message.exception,
            since_ms=cause.oldest_ms or now_ms,
            ticks=message.ticks,
            jobs=tuple(roots[:NAMED_MAX]),
            job_count=len(roots),
            blocked=tuple(affected[:NAMED_MAX]),
            blocked_count=len(affected),
            command=message.command,
            advice=tuple(message.advice),
        )
        project, job = job_of(path)
        _bundle, digest = await self._alerts.stored_bundle(project, job)
        return Announcement(endpoint, place, *cause.place, job, digest, facts, cause.detail, cause.root, now_ms)

    async def _resolve(self, gone: Mapping[CauseId, Announced], work: PendingWork, term: int) -> None:
        """Withdraw the announcements whose cause two looks have not found, once the repair of its root has ended."""
        confirmed = self._gone
        self._gone = set()
        for cause_id, rows in gone.items():
            _place, _kind, root, _detail = cause_id
            if root and work.is_in_repair(root):
                continue
            if cause_id in confirmed:
                for row in rows.values():
                    await announce(self._context, row.facts.key, None, term)
            else:
                self._gone.add(cause_id)
                self._needs_look = True
