"""The event `stale`: one message for each root cause, and one when it is resolved."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from agent.days.alerts.announcements import Place, Subscribers, announce, endpoints_of
from agent.days.alerts.day_sets import ALL_DAYS
from agent.days.alerts.pending_work import PendingWork
from agent.days.alerts.reconciler import retried_later
from agent.days.alerts.stale_causes import Cause
from agent.days.alerts.stale_sources import StaleSource
from agent.days.alerts.waits import Waits
from agent.days.findings import Sources
from agent.lineage.job_keys import job_of
from agent.runtable.rows.notification_rows import Announcement, EventKind
from agent.runtable.ticks import job_names
from agent.service.submit.tick_alerts import TickAlerts
from agent.util.pacing import in_slices

CauseId = tuple[Place, str, str, str]  # with its kind, root and detail
Announced = dict[str, Announcement]  # by endpoint


class OldStaleAlerts:
    """The rules. An announcement stands for one cause, whatever its days."""

    def __init__(self, sources: Sources, alerts: TickAlerts, waits: Waits) -> None:
        self._sources = sources
        self._context = sources.context
        self._alerts = alerts
        self._waits = waits

    async def look(self, causes: Sequence[Cause], work: PendingWork, subscribers: Mapping[Place, Subscribers]) -> None:
        """Compare the causes with the announcements, and propose the differences that have lasted."""
        waits = self._waits
        announced = self._announced()
        source = StaleSource(self._sources, work, causes)
        async for cause in in_slices(causes):
            cause_id = (cause.place, cause.kind, cause.root, cause.detail)
            rows = announced.pop(cause_id, {})
            has_waited = cause.jobs and waits.has_lasted((cause_id, cause.oldest_ms), cause.patience_ms)
            if has_waited and waits.is_confirmed(("due", cause_id, cause.oldest_ms)):
                await self._send(source, cause, subscribers.get(cause.place, {}), rows)

        for cause_id, rows in announced.items():  # their causes are gone
            _place, _kind, root, _detail = cause_id
            if not (root and work.is_in_repair(root)) and waits.is_confirmed(cause_id):
                for row in rows.values():
                    await announce(self._context, row.facts.key, None, waits.term)

    def _announced(self) -> dict[CauseId, Announced]:
        table = self._context.replica.table
        found = dict[CauseId, Announced]()
        for row in table.rows.announced.values():
            if row.facts.event is EventKind.STALE:
                cause_id = ((row.project, row.namespace), row.facts.kind, job_names.meant(table, row.root), row.problem)
                found.setdefault(cause_id, {})[row.endpoint] = row
        return found

    async def _send(self, source: StaleSource, cause: Cause, subscribers: Subscribers, rows: Announced) -> None:
        """Notify the endpoints that have not heard of a cause, or not since an operator fixed only a part of it."""
        table = self._context.replica.table
        endpoints = dict[str, tuple[str, str]]()
        async for job in in_slices(sorted(cause.jobs)):
            for endpoint, place in endpoints_of(table, job, subscribers.get(job, ())):
                endpoints.setdefault(endpoint, (job, place))
        last_repair_ms = max((source.repaired_ms(path, ALL_DAYS) for path in cause.involved), default=0)
        for endpoint, (job, place) in endpoints.items():
            row = rows.get(endpoint)
            if row is not None and cause.oldest_ms <= row.facts.since_ms and last_repair_ms <= row.root_ms:
                continue
            with retried_later(self._waits, cause.place):
                draft = await source.draft(endpoint, [cause])
                if row is not None:
                    draft = draft._replace(facts=replace(draft.facts, key=row.facts.key))
                project, name = job_of(job)
                _bundle, digest = await self._alerts.stored_bundle(project, name)
                row = Announcement(endpoint, place, project, cause.place[1], name, digest, *draft)
                await announce(self._context, draft.facts.key, row, self._waits.term)
