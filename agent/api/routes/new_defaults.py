"""The route for the jobs that keep the defaults of an earlier release."""

from __future__ import annotations

from typing import Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import reach
from agent.api.server.routing import Routes, Within, context_of
from agent.service.jobs.old_defaults import NewDefaultView, by_default

ROUTES: Final = Routes()


class NewDefaultsAnswer(msgspec.Struct, frozen=True):
    """The defaults that a project's jobs may get when they are next applied. Until then, they keep the old ones.

    - `defaults`: as far as the stored jobs show. `planJobs` compares them with their files, and has the final list.
    - `jobs`: all that an earlier release stored.
    """

    defaults: list[NewDefaultView]
    jobs: list[str]
    meta: s.MetaView


@ROUTES.read("/api/v1/projects/{project}/new-defaults", "listNewDefaults", Within.IN_PROJECT)
async def _list(request: web.Request, _parameters: s.ReadQuery) -> NewDefaultsAnswer:
    """List the new defaults that may change jobs from an earlier release."""
    context = context_of(request)
    project = request.match_info["project"]
    context.service.catalog.project(project)
    changes = await context.service.applier.old_defaults.of_project(project, reach(request))
    return NewDefaultsAnswer(by_default(changes), list(changes), views.meta(context))
