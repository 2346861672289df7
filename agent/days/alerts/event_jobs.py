"""The jobs whose failed events are `problem` alerts. The `stale` event reports those of all other jobs."""

from __future__ import annotations

from collections.abc import Iterable

from agent.days.alerts.announcements import Subscriptions
from agent.days.problems.failed_events import FailedEvent
from agent.jobspec.editions import rules_of
from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.notification_rows import EventKind
from agent.runtable.ticks import triggered
from agent.service.jobs.catalog import Catalog


class EventJobs:
    """The jobs with a watcher or `trigger.success`, and an edition's webhook jobs that subscribe to `problem`."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM, only=_alerts_for_webhook)

    async def with_webhooks(self) -> set[str]:
        """Return the webhook jobs among them, as `project/job`. The run table knows the others."""
        return {path for paths in (await self._subscriptions.of_all_jobs()).values() for path in paths}

    async def split(self, events: Iterable[FailedEvent]) -> tuple[list[FailedEvent], list[FailedEvent]]:
        """Return the events that `problem` reports, and those that `stale` reports."""
        webhooks = await self.with_webhooks()
        rows = self._catalog.table.rows
        problems = []
        others = []
        for event in events:
            if f"{event.project}/{event.job}" in webhooks or triggered.has_events(rows, event.project, event.job):
                problems.append(event)
            else:
                others.append(event)
        return problems, others


def _alerts_for_webhook(job: JobSpec) -> bool:
    return rules_of(job).alerts_without_schedule and bool(job.trigger and job.trigger.webhook)
