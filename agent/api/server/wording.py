"""The choice of a response's wording (`agent/util/wording.py`), from the projects that its request is about."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api.schemas.schema import Request
from agent.api.server.routing import Route, Within, context_of
from agent.errors import Refusal
from agent.service.auth.rights import Rights
from agent.util import wording

_WAS_PLAIN: Final = web.RequestKey[bool]("plain wording")
_WITHOUT_PROJECTS: Final = frozenset({Within.PUBLIC, Within.ANY, Within.CLUSTER})


async def respond(request: web.Request, route: Route, sent: Request, rights: Rights) -> web.StreamResponse:
    """Respond to an authorized request in the wording of its projects. The handler may choose another one."""
    if route.scope in _WITHOUT_PROJECTS:
        return await route.respond(request, sent)
    with wording.wording_scope(plain=await _is_plain(request, sent, rights)):
        try:
            return await route.respond(request, sent)
        finally:
            request[_WAS_PLAIN] = wording.is_plain()


async def add_header(request: web.Request, response: web.StreamResponse) -> None:
    """Mark a response with plain wording, so that a client can use the same."""
    if request.get(_WAS_PLAIN):
        response.headers[wording.HEADER] = wording.PLAIN


async def _is_plain(request: web.Request, sent: Request, rights: Rights) -> bool:
    """Return whether all the projects of a request are plain. Without a project, these are all the caller's."""
    service = context_of(request).service
    plain = await service.plain_projects.names()
    if not plain:
        return False
    project = request.match_info.get("project") or getattr(sent, "project", None)
    if "run" in request.match_info:
        try:
            project = (await service.queries.run(request.match_info["run"], rights)).project
        except Refusal:  # the handler reports it
            return False
    with_jobs = (name for name, jobs in service.catalog.table.rows.jobs.items() if jobs)
    projects = {name for name in ([project] if project else with_jobs) if rights.in_project(name)}
    return bool(projects) and projects <= plain
