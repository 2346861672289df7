"""Routes for the state that a job keeps between its runs."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.states import StateValueView

_STATE: Final = "/api/v1/projects/{project}/jobs/{job}/state"
ROUTES: Final = Routes()


class StateValueBody(s.Request, frozen=True):
    """A job's new state, in which missing keys get their first values. `version`: the one that it replaces."""

    value: dict[str, Any]
    version: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    reason: s.Words


class StateValueAnswer(StateValueView, frozen=True, kw_only=True):
    __doc__ = StateValueView.__doc__

    meta: s.MetaView


@ROUTES.read(_STATE, "showJobState", Within.JOB)
async def _show(request: web.Request, _parameters: s.ReadQuery) -> StateValueAnswer:
    """Get a job's persistent state."""
    context = context_of(request)
    info = request.match_info
    found = await context.service.states.of_job(info["project"], info["job"])
    return StateValueAnswer(**msgspec.structs.asdict(found), meta=views.meta(context))


@ROUTES.add("PUT", _STATE, "setJobState", Role.USER, Within.JOB, refusals=(409, 422))
async def _set(request: web.Request, sent: StateValueBody) -> StateValueAnswer:
    """Replace a job's state, unless its version changed or a run is using it."""
    info = request.match_info
    who = caller(request).stating(sent.reason)
    await context_of(request).service.states.set_job(info["project"], info["job"], sent.value, sent.version, who)
    return await _show(request, s.ReadQuery())
