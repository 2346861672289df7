"""The alerts that have not reached their endpoint. No alert can report them, so `prime problems` does."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from agent.days.problems.problem_views import UndeliveredAlertView
from agent.days.problems.scopes import Scope
from agent.jobspec.render import notifications
from agent.migrations.blobs import load_bundle
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.notify.notification_delivery import as_seen
from agent.runtable.rows.model import RUN_SUCCESSFUL
from agent.runtable.rows.notification_rows import PROBLEM_OPEN, Event, EventKind
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_record import state_of
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.timestamps import moment

PATIENCE_MS: Final = 300_000  # for an endpoint that fails briefly
LISTED_MS: Final = 7 * 86_400_000  # after an alert about a single run or some missed ticks was abandoned
IDS_MAX: Final = 10  # in one command
_OF_AN_EVENT: Final = frozenset({EventKind.FAILURE, EventKind.SLA_MISS, EventKind.MISSED})


async def undelivered_alerts(context: Context, scope: Scope, reach: Reach) -> list[UndeliveredAlertView]:
    """Return an entry for each job and endpoint with such alerts, the newest first."""
    table = context.replica.table
    now_ms = context.now_ms()
    groups = defaultdict[tuple[str, str], list[Event]](list)
    async for event in in_slices([*table.rows.given_up.values(), *table.rows.events.values()]):
        if reach.has(event.project, event.namespace) and _is_overdue(table, event, now_ms):
            path = job_names.meant(table, f"{event.project}/{event.job}")
            if _is_news(table, event, now_ms) and any(scope.has(table, one) for one in _jobs(event, path)):
                groups[path, event.endpoint].append(as_seen(table, event))
    catalog = Catalog(context)
    views = []
    for (path, _endpoint), events in groups.items():
        events.sort(key=lambda event: (event.at_ms, event.id))
        name = path.partition("/")[2]
        if await _is_subscribed(context, catalog, name, events[-1]):
            views.append(_view(name, events))
    return sorted(views, key=lambda view: view.since, reverse=True)


def _is_overdue(table: Table, event: Event, now_ms: int) -> bool:
    """Return whether a notification was abandoned, or has waited for a failing endpoint for several minutes."""
    if event.ended_ms is not None:
        return True
    return now_ms - event.at_ms >= PATIENCE_MS and bool(as_seen(table, event).error)


def _is_news(table: Table, event: Event, now_ms: int) -> bool:
    """Return whether a notification says that something is wrong or needs a person, and that is still true."""
    if event.problem is not None:
        return event.state == PROBLEM_OPEN and event.problem.key in table.rows.announced
    if event.kind is EventKind.APPROVAL:
        return event.run_id in table.asking
    if event.kind not in _OF_AN_EVENT or now_ms - (event.ended_ms or now_ms) >= LISTED_MS:
        return False
    row = table.rows.finished.get(event.run_id)
    if row is not None and (row.replaced or row.state in RUN_SUCCESSFUL):
        return False
    if event.kind is EventKind.MISSED or (row is not None and row.origin not in TICK_ORIGINS):
        return True
    return state_of(table, event.project, event.job, event.scheduled_at_ms) is not TickState.SUCCESS


def _jobs(event: Event, path: str) -> Iterator[str]:
    """Yield the job that has subscribed to an alert, and those that the alert is about."""
    yield path
    if event.problem is not None:
        yield from event.problem.jobs


async def _is_subscribed(context: Context, catalog: Catalog, name: str, event: Event) -> bool:
    """Return whether the applied job still has an alert's endpoint. A retry would not use a corrected one."""
    applied = await catalog.applied_spec(event.project, name)
    if applied is None:  # it was deleted, or its content is lost
        return catalog.defined(event.project, name) is not None
    try:
        target = notifications.find(load_bundle(await context.load(event.bundle)).job, event.place)
    except BlobError:  # nothing shows that it was corrected
        return True
    present = [(one.channel, one.webhook) for one in notifications.targets_of(applied)]
    return target is not None and (target.channel, target.webhook) in present


def _view(name: str, oldest_first: list[Event]) -> UndeliveredAlertView:
    newest = oldest_first[-1]
    ids = [event.id for event in oldest_first[:IDS_MAX]]
    return UndeliveredAlertView(
        project=newest.project,
        namespace=newest.namespace,
        job=name,
        endpoint=newest.endpoint.partition(": ")[2],
        count=len(oldest_first),
        since=moment(oldest_first[0].at_ms),
        error=newest.error,
        is_abandoned=any(event.ended_ms is not None for event in oldest_first),
        events=ids,
        command=f"prime event retry {' '.join(ids)}",
    )
