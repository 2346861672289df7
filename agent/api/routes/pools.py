"""Routes for the pools of a project."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.pools import PoolView

_POOLS: Final = "/api/v1/projects/{project}/pools"
ROUTES: Final = Routes()


class PoolBody(s.Request, frozen=True):
    """The new number of slots of a pool, and why. It applies until the pool is reset, whatever is applied meanwhile."""

    slots: Annotated[int, msgspec.Meta(ge=0, le=999_999_999)]
    reason: s.Words = ""


class PoolsAnswer(s.View, frozen=True):
    """The pools of a project, sorted by name."""

    pools: list[PoolView]
    meta: s.MetaView


@ROUTES.read(_POOLS, "listPools", Within.IN_PROJECT)
async def _list(request: web.Request, _parameters: s.ReadQuery) -> PoolsAnswer:
    """List a project's pools and their usage."""
    context = context_of(request)
    pools = context.service.pools.list(request.match_info["project"])
    return PoolsAnswer(pools=list(pools), meta=views.meta(context))


@ROUTES.add("PUT", f"{_POOLS}/{{pool}}", "setPool", Role.USER, Within.PROJECT, refusals=(409, 422))
async def _set(request: web.Request, sent: PoolBody) -> s.AppliedView:
    """Override a pool's configured size."""
    info = request.match_info
    pools = context_of(request).service.pools
    return views.applied(await pools.set(info["project"], info["pool"], sent.slots, caller(request), sent.reason))


@ROUTES.add("DELETE", f"{_POOLS}/{{pool}}", "resetPool", Role.USER, Within.PROJECT, refusals=(409,))
async def _reset(request: web.Request) -> s.AppliedView:
    """Reset a pool to its configured size."""
    info = request.match_info
    return views.applied(await context_of(request).service.pools.reset(info["project"], info["pool"], caller(request)))
