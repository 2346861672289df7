"""The jobs whose failed events are `problem` alerts. The `stale` event reports those of all other jobs."""

from __future__ import annotations

from collections.abc import Iterable

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import Subscriptions, announced
from agent.days.problems.failed_events import FailedEvent
from agent.jobspec.editions import rules_of
from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.notification_rows import EventKind
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, triggered
from agent.service.jobs.catalog import Catalog
from agent.util.time_sets import Periods, common, union


class EventJobs:
    """The jobs with a watcher or `trigger.success`, and an edition's webhook jobs that subscribe to `problem`."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM, only=_alerts_for_webhook)

    async def with_webhooks(self) -> set[str]:
        """Return the webhook jobs among them, as `project/job`. The run table knows the others."""
        return {path for paths in (await self._subscriptions.of_all_jobs()).values() for path in paths}

    async def split(self, events: Iterable[FailedEvent]) -> tuple[list[FailedEvent], list[FailedEvent]]:
        """Return the events that `problem` reports, and those that `stale` reports.

        When a webhook job gets an edition, the events in its open `stale` alert stay there. Moving them would report
        them twice, and resolve that alert although they are still failed.
        """
        webhooks = await self.with_webhooks()
        table = self._catalog.table
        reported = _in_stale_alerts(table) if webhooks else {}
        problems = []
        others = []
        for event in events:
            path = f"{event.project}/{event.job}"
            is_reported = path in reported and common(reported[path], day_sets.at_times([event.received_ms]))
            is_webhook_problem = path in webhooks and not is_reported
            if is_webhook_problem or triggered.has_events(table.rows, event.project, event.job):
                problems.append(event)
            else:
                others.append(event)
        return problems, others


def _in_stale_alerts(table: Table) -> dict[str, Periods]:
    """Return when the failed events that open `stale` alerts cover were received, by job."""
    rows = (row for of_place in announced(table, EventKind.STALE).values() for row in of_place)
    found: dict[str, Periods] = {}
    for told in (told for row in rows if row.facts.kind == "failed_events" for told in row.told):
        path = job_names.meant(table, told.job)
        found[path] = union(found.get(path, ()), told.days)
    return found


def _alerts_for_webhook(job: JobSpec) -> bool:
    return rules_of(job).alerts_without_schedule and bool(job.trigger and job.trigger.webhook)
