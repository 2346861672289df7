"""The jobs whose failed events are `problem` alerts. The `stale` event reports those of all other jobs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import Subscriptions, announced
from agent.days.problems.failed_events import FailedEvent
from agent.jobspec.editions import rules_of
from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.notification_rows import TRIGGERED_EVENTS, EventKind
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, triggered
from agent.service.jobs.catalog import Catalog
from agent.util.time_sets import Periods, common, union


class EventJobs:
    """The jobs with a watcher or `trigger.success`, and an edition's webhook jobs that subscribe to `problem`."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._subscriptions = Subscriptions(catalog, EventKind.PROBLEM, only=_alerts_for_webhook)
        self._of_any_edition = Subscriptions(catalog, EventKind.PROBLEM, only=_has_webhook)

    async def with_webhooks(self) -> set[str]:
        """Return the webhook jobs among them, as `project/job`. The run table knows the others."""
        return {path for paths in (await self._subscriptions.of_all_jobs()).values() for path in paths}

    async def split(self, events: Iterable[FailedEvent]) -> tuple[list[FailedEvent], list[FailedEvent]]:
        """Return the events that `problem` reports, and those that `stale` reports.

        When a webhook job gets or loses an edition, the events in its open alerts stay there. Moving them would report
        them twice, and resolve those alerts although they are still failed.
        """
        webhooks = await self.with_webhooks()
        table = self._catalog.table
        in_stale = _in_open_alerts(table, EventKind.STALE, "failed_events") if webhooks else {}
        in_problems = await self._in_problem_alerts()
        problems = []
        others = []
        for event in events:
            path = f"{event.project}/{event.job}"
            is_webhook_problem = not _has(in_stale, event) if path in webhooks else _has(in_problems, event)
            if is_webhook_problem or triggered.has_events(table.rows, event.project, event.job):
                problems.append(event)
            else:
                others.append(event)
        return problems, others

    async def _in_problem_alerts(self) -> dict[str, Periods]:
        """Return `_in_open_alerts` for the webhook jobs that still subscribe to `problem`."""
        found = _in_open_alerts(self._catalog.table, EventKind.PROBLEM, TRIGGERED_EVENTS)
        subscribers = await self._of_any_edition.among(found)
        return {path: found[path] for paths in subscribers.values() for path in paths}


def _in_open_alerts(table: Table, event: EventKind, kind: str) -> dict[str, Periods]:
    """Return when the failed events that some open alerts cover were received, by job."""
    rows = (row for of_place in announced(table, event).values() for row in of_place)
    found: dict[str, Periods] = {}
    for told in (told for row in rows if row.facts.kind == kind for told in row.told):
        path = job_names.meant(table, told.job)
        found[path] = union(found.get(path, ()), told.days)
    return found


def _has(received: Mapping[str, Periods], event: FailedEvent) -> bool:
    periods = received.get(f"{event.project}/{event.job}")
    return bool(periods and common(periods, day_sets.at_times([event.received_ms])))


def _has_webhook(job: JobSpec) -> bool:
    return bool(job.trigger and job.trigger.webhook)


def _alerts_for_webhook(job: JobSpec) -> bool:
    return rules_of(job).alerts_without_schedule and _has_webhook(job)
