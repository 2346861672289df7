"""The jobs whose failed events are `problem` alerts. The `stale` event reports those of all other jobs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import Subscriptions, announced
from agent.days.problems.failed_events import FailedEvent
from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.notification_rows import EventKind
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, triggered
from agent.service.jobs.catalog import Catalog
from agent.util.time_sets import Periods, common, union


class EventJobs:
    """The jobs with a watcher or `trigger.success`, and the webhook jobs that subscribe to `problem`."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM, only=_has_webhook)

    async def with_webhooks(self) -> set[str]:
        """Return the webhook jobs among them, as `project/job`. The run table knows the others."""
        return {path for paths in (await self._subscriptions.of_all_jobs()).values() for path in paths}

    async def split(self, events: Iterable[FailedEvent]) -> tuple[list[FailedEvent], list[FailedEvent]]:
        """Return the events that `problem` reports, and those that `stale` reports.

        When a webhook job subscribes to `problem`, the events in its open `stale` alerts stay there. Moving them would
        report them twice, and resolve those alerts although they are still failed.
        """
        webhooks = await self.with_webhooks()
        table = self._catalog.table
        in_stale = _in_stale_alerts(table) if webhooks else {}
        problems = []
        others = []
        for event in events:
            path = f"{event.project}/{event.job}"
            is_webhook_problem = path in webhooks and not _has(in_stale, event)
            if is_webhook_problem or triggered.has_events(table.rows, event.project, event.job):
                problems.append(event)
            else:
                others.append(event)
        return problems, others


def _in_stale_alerts(table: Table) -> dict[str, Periods]:
    """Return when the failed events that the open `stale` alerts cover were received, by job."""
    rows = (row for of_place in announced(table, EventKind.STALE).values() for row in of_place)
    found: dict[str, Periods] = {}
    for told in (told for row in rows if row.facts.kind == "failed_events" for told in row.told):
        path = job_names.meant(table, told.job)
        found[path] = union(found.get(path, ()), told.days)
    return found


def _has(received: Mapping[str, Periods], event: FailedEvent) -> bool:
    periods = received.get(f"{event.project}/{event.job}")
    return bool(periods and common(periods, day_sets.at_times([event.received_ms])))


def _has_webhook(job: JobSpec) -> bool:
    return bool(job.trigger and job.trigger.webhook)
