"""Routes for notifications that could not be delivered yet, or at all."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.util import ids

ROUTES: Final = Routes()


class EventsQuery(s.ReadQuery, frozen=True):
    """Which notifications to list. `run` is the id of a run or a replay, or the beginning of the id."""

    run: str | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100


class EventsAnswer(s.View, frozen=True):
    """Undelivered notifications, newest first.

    - `waiting`: how many wait for delivery.
    - `given_up`: how many prime has given up since the cluster was founded. For a caller with grants on a part of
      the cluster: how many of these are still stored.
    """

    events: list[s.EventView]
    waiting: int
    given_up: int
    meta: s.MetaView


@ROUTES.read("/api/v1/events", "listEvents", Within.FILTERED, refusals=(409,))
async def _list(request: web.Request, parameters: EventsQuery) -> EventsAnswer:
    """List undelivered notifications and their errors."""
    service = context_of(request).service
    run_id = parameters.run
    own = reach(request)
    if run_id is not None:
        is_replay = run_id.startswith(ids.REPLAY)
        rights = caller(request).rights
        run_id = service.replays.find(run_id, own).id if is_replay else await service.queries.resolve(run_id, rights)
    events = [views.event(event) for event in service.notifications.undelivered(parameters.limit, run_id, own)]
    waiting, given_up = service.notifications.counts(own)
    return EventsAnswer(events=events, waiting=waiting, given_up=given_up, meta=views.meta(context_of(request)))


@ROUTES.operate("/api/v1/events/{event}/retry", "retryEvent", Within.FILTERED, refusals=(409,))
async def _retry(request: web.Request) -> s.AppliedView:
    """Retry a pending or abandoned notification now."""
    events = context_of(request).service.notifications
    return views.applied(await events.retry(request.match_info["event"], caller(request)))
