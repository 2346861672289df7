"""The delivery of notifications: which one to send now, and what a response, a deadline or an operator changes.

Each notification has its own next try and its own deadline (`give_up_ms`), so none waits for ever. After a failure the
endpoint gets no request for a while, longer each time, and all its notifications wait. So an endpoint that is down for
days costs few requests and delays no other endpoint. The newest ended notifications are kept for display.

An endpoint gets the notifications about how a run has ended in the order of the events. While the failure waits for
another try, the later success waits too. Otherwise PagerDuty would resolve an incident before it is triggered, and then
keep it open.

    Delivered -> delivered        NotDelivered -> next try, or given up        RetryEvent -> another day
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import Audit, added
from agent.runtable.rows.notification_rows import Endpoint, Event, EventKind
from agent.runtable.table import Table

EVENTS_MAX: Final = 10_000  # waiting, in all
ENDPOINT_EVENTS_MAX: Final = 1_000  # waiting, for one endpoint
GIVEN_UP_MAX: Final = 1_000  # kept for display and retries
DELIVERED_MAX: Final = 10_000  # kept for display
GIVE_UP_MS: Final = 86_400_000
BACKOFF_FIRST_MS: Final = 1_000
BACKOFF_MAX_MS: Final = 900_000
WAIT_MAX_MS: Final = 3_600_000  # the longest pause that an endpoint can ask for
TEXT_MAX: Final = 500  # characters of a question or an error
MESSAGE_MAX: Final = 1_500  # room for the advice at the end of a message that names several paths
_HEALTHY: Final = Endpoint()
_ROUTINE: Final = frozenset({EventKind.FAILURE, EventKind.RETRY, EventKind.SUCCESS})  # any run can send these
_ALERTS: Final = frozenset({EventKind.PROBLEM, EventKind.STALE, EventKind.DOUBTFUL})
_ENDS: Final = frozenset(
    {
        EventKind.FAILURE,
        EventKind.SUCCESS,
        EventKind.RESOLVED,
        EventKind.REPLAY,
        EventKind.MISSED,
        EventKind.PROBLEM,
        EventKind.DOUBTFUL,
        EventKind.STALE,
    }
)
"""The kinds that report the state of a run, a replay, missed ticks or a problem: only the last one counts."""


# -- what to send next -------------------------------------------------------------------------------------------------


def endpoint_of(table: Table, event: Event) -> Endpoint:
    """Return the state of a notification's endpoint."""
    return table.rows.endpoints.get(event.endpoint, _HEALTHY)


def as_seen(table: Table, event: Event) -> Event:
    """Return a notification for display, with the next try and the last error of its endpoint if it waits for that."""
    if event.ended_ms is not None:
        return event
    endpoint = endpoint_of(table, event)
    due_ms = min(event.give_up_ms, max(event.next_due_ms, endpoint.held_ms))
    return replace(event, next_due_ms=due_ms, error=event.error or endpoint.error)


def due(table: Table, now_ms: int, skip: Callable[[str], bool]) -> Iterator[Event]:
    """Yield the notification to send now to each endpoint. Endpoints with failures come last.

    Args:
        skip: whether to skip an endpoint.
    """
    endpoints = table.rows.endpoints
    free = [name for name in table.outbox if endpoints.get(name, _HEALTHY).held_ms <= now_ms and not skip(name)]
    for name in sorted(free, key=lambda name: endpoints.get(name, _HEALTHY).failures > 0):
        found = [event for event in _heads(table, name) if event.next_due_ms <= now_ms]
        if found:
            yield min(found, key=lambda event: event.tries)  # one that is never accepted must not block the others


def next_check_ms(table: Table, now_ms: int, skip: Callable[[str], bool]) -> int | None:
    """Return when `due` may have a new result, or None. For a paused endpoint that is the end of the pause."""
    found = []
    for name in table.outbox:
        if not skip(name):
            held_ms = table.rows.endpoints.get(name, _HEALTHY).held_ms
            found.append(held_ms if held_ms > now_ms else min(event.next_due_ms for event in _heads(table, name)))
    return min(found, default=None)


def _heads(table: Table, endpoint: str) -> Iterable[Event]:
    """Return the waiting notifications of an endpoint, without those that wait for an earlier one.

    The order is that of `at_ms`: an operator's retry puts a notification at the end of the outbox.
    """
    heads: dict[tuple[str, str], Event] = {}
    for event_id in table.outbox[endpoint]:
        event = table.rows.events[event_id]
        key = (event.run_id, event.job) if event.kind in _ENDS else (event_id, "")
        if key not in heads or event.at_ms < heads[key].at_ms:
            heads[key] = event
    return heads.values()


def backoff_ms(tries: int) -> int:
    """Return how long to wait after the `tries`-th failed try, from 0."""
    return min(BACKOFF_MAX_MS, BACKOFF_FIRST_MS << min(tries, 20))


# -- results -----------------------------------------------------------------------------------------------------------


def add(table: Table, event: Event) -> None:
    """Add a notification. If too many wait, the least important one is given up, which may be the new one."""
    rows = table.rows
    if event.project in rows.quiet:  # its environment has `schedules: false`
        return
    table.add_event(event)
    here = table.outbox[event.endpoint]
    if len(here) > ENDPOINT_EVENTS_MAX:
        least = _least_important(rows.events[event_id] for event_id in here)
        give_up(table, least, f"more than {ENDPOINT_EVENTS_MAX} events wait for its endpoint")
    elif len(rows.events) > EVENTS_MAX:
        give_up(table, _least_important(rows.events.values()), f"more than {EVENTS_MAX} events wait")


def _least_important(oldest_first: Iterable[Event]) -> Event:
    """Return the oldest routine notification, or else the oldest that is not an alert, or else the oldest.

    An alert is never sent again, and stands for many runs.
    """
    seen = []
    for event in oldest_first:
        if event.kind in _ROUTINE:
            return event
        seen.append(event)
    return min(seen, key=lambda event: event.kind in _ALERTS)


def delivered(table: Table, cmd: c.Delivered) -> str:
    """Record that an endpoint has accepted a notification, even if it was given up meanwhile."""
    event = _take(table, cmd.event)
    if event is None:
        return "unknown_event"
    if event.endpoint in table.outbox:
        held_ms = table.rows.time_ms + min(cmd.wait_ms, WAIT_MAX_MS)
        table.put_endpoint(event.endpoint, Endpoint(held_ms=held_ms) if cmd.wait_ms else None)
    brief = replace(event, bundle="", place="", message="", message_code=None, error="", item="", problem=None)
    _keep(table, table.rows.delivered, brief, DELIVERED_MAX)
    return "ok"


def not_delivered(table: Table, cmd: c.NotDelivered) -> str:
    """Record a failed try. The next one comes later each time, unless another try would not help."""
    event = table.rows.events.get(cmd.event)
    now_ms = table.rows.time_ms
    if event is None:
        return "unknown_event"
    if event.tries != cmd.tries:
        return "stale"
    error = cmd.error[:TEXT_MAX] or "no reason was given"
    wait_ms = min(cmd.wait_ms, WAIT_MAX_MS)
    tried = replace(event, tries=event.tries + 1, error=error)
    if cmd.final:
        table.put_endpoint(event.endpoint, None)
        give_up(table, tried, error)
        return "ok"
    failures = endpoint_of(table, event).failures
    held_ms = now_ms + max(backoff_ms(failures), wait_ms)
    table.put_endpoint(event.endpoint, Endpoint(failures + 1, held_ms, error))
    due_ms = now_ms + max(backoff_ms(event.tries), wait_ms)
    table.rows.events[event.id] = later = replace(tried, next_due_ms=min(due_ms, event.give_up_ms))
    table.size(f"event/{event.id}", later)
    return "ok"


def retry(table: Table, cmd: c.RetryEvent) -> str:
    """Deliver a notification again, or sooner, on an operator's request.

    It keeps its key, gets another day, and its endpoint's pause ends.
    """
    rows = table.rows
    if cmd.event in rows.delivered:
        return "event_delivered"
    event = rows.events.get(cmd.event) or rows.given_up.get(cmd.event)
    if event is None:
        return "unknown_event"
    full = len(rows.events) >= EVENTS_MAX or len(table.outbox.get(event.endpoint, ())) >= ENDPOINT_EVENTS_MAX
    if event.ended_ms is not None and full:
        return "too_many_events"
    _take(table, event.id)
    now_ms = rows.time_ms
    audit = added(event.audit, Audit(now_ms, cmd.who, cmd.via, "retry", cmd.address))
    end_ms = now_ms + GIVE_UP_MS
    table.add_event(replace(event, next_due_ms=now_ms, give_up_ms=end_ms, tries=0, ended_ms=None, audit=audit))
    table.put_endpoint(event.endpoint, None)
    return "ok"


def overdue(table: Table, event_id: str) -> None:
    """Give up a notification at its deadline."""
    event = table.rows.events[event_id]
    give_up(table, event, f"not delivered in time; {event.error or 'it was never tried'}")


def give_up(table: Table, event: Event, why: str) -> None:
    """Give up a waiting notification."""
    table.drop_event(event.id)
    table.rows.events_given_up += 1
    _keep(table, table.rows.given_up, replace(event, error=why[:TEXT_MAX]), GIVEN_UP_MAX)


def _take(table: Table, event_id: str) -> Event | None:
    """Remove and return a notification that waits or was given up."""
    rows = table.rows
    event = rows.events.get(event_id)
    if event is not None:
        table.drop_event(event_id)
        return event
    event = rows.given_up.pop(event_id, None)
    if event is not None:
        table.size(f"ended/{event_id}", None)
    return event


def _keep(table: Table, kept: dict[str, Event], event: Event, most: int) -> None:
    kept[event.id] = row = replace(event, ended_ms=table.rows.time_ms)
    table.size(f"ended/{event.id}", row)
    while len(kept) > most:
        oldest = next(iter(kept))
        del kept[oldest]
        table.size(f"ended/{oldest}", None)
