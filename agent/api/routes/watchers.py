"""The route that lists watchers. Their own requests are in `task_api.py`."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, context_of
from agent.service.auth.reach import Reach
from agent.service.watchers.status import WatcherView

ROUTES: Final = Routes()


class WatchersQuery(s.ReadQuery, frozen=True):
    """`job`: only the watcher of this job."""

    job: str | None = None


class WatchersAnswer(s.View, frozen=True):
    """The watchers of a project, sorted by name."""

    watchers: list[WatcherView]
    meta: s.MetaView


@ROUTES.read("/api/v1/projects/{project}/watchers", "listWatchers", Within.IN_PROJECT)
async def _list(request: web.Request, asked: WatchersQuery) -> WatchersAnswer:
    """List a project's watchers and their status."""
    context = context_of(request)
    reach = Reach.of(caller(request).rights)
    found = await context.service.watcher_status.of_project(request.match_info["project"], reach, asked.job)
    return WatchersAnswer(watchers=found, meta=views.meta(context))
