"""The HTTP API of an agent, as one aiohttp application."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache, partial
from typing import Final

from aiohttp import web

from agent import __version__
from agent.api import views
from agent.api.airflow import dialect
from agent.api.context import ApiContext
from agent.api.routes import catalog, cluster, deployments, logs, partitions, runs, states, tests, values
from agent.api.row_watchers import ROW_WATCHERS, RowWatchers
from agent.api.schemas.schema import ReadQuery
from agent.api.server import agent_origins, auth, console, problems, sse, wording
from agent.api.server.late_routes import LateRoutes
from agent.api.server.routing import (
    BODY_BYTES_MAX,
    CONTEXT,
    LATE_BODY,
    READS,
    ROLES,
    Route,
    catch_up,
    context_of,
    read_query,
    role_of,
)
from agent.days.problems.freshness import consistent_read
from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import SECRET_NAME, Role
from agent.util.clock import loop_time
from agent.util.error_lines import SEARCHED_LINES
from agent.util.shares import Shares
from prime._agent_versions import VERSION_HEADER

log = logging.getLogger(__name__)

LARGE_BODIES_MAX: Final = 4  # in memory at a time; one user gets at most half of them
LARGE_WAIT_S: Final = 60.0
LARGE: Final = web.AppKey("large", Shares)
LOOKED_UP: Final = frozenset({"unknown_run", "unknown_pipeline"})  # errors that already follow a linearizable read
SUBMIT: Final = "submit"  # prefix of the names of routes that create runs; a run records its requester itself
METRICS: Final = "/metrics"
CLUSTER: Final = "Prime-Cluster"  # header: the id of the cluster
AGENTS: Final = "Prime-Agents"  # header: HTTP addresses of other agents
STALE: Final = "Prime-Stale"  # header of a response without contact to a leader: its maximum age in milliseconds
TIME_AHEAD: Final = "Prime-Time-Ahead"  # header: seconds by which the time of the run table is ahead
GONE: Final = 499  # nginx's status for a client that disconnected before the response
PATH_MAX: Final = 256  # characters of a path that are logged
NEVER: Final = "never"  # value of `Prime-Stale` if the agent never had contact with a leader
STARTUP_ROUTES: Final = tuple(
    route
    for module in (catalog, deployments, runs, values, partitions, states, tests, logs, cluster)
    for route in module.ROUTES
)
"""The routes for applying and running jobs. The others, in `all_routes.py`, are loaded on first use."""

_Routing = tuple[web.UrlDispatcher, dict[problems.Handler, Route]]


def build_app(context: ApiContext) -> web.Application:
    """Build the application. Every response is JSON, a problem document, an event stream or plain text."""
    app = web.Application(middlewares=[_observe, dialect.middleware, problems.middleware, _guard])
    app[CONTEXT] = context
    app.on_response_prepare.append(_add_staleness)
    app.on_response_prepare.append(_add_agents)
    app.on_response_prepare.append(_add_version)
    app.on_response_prepare.append(wording.add_header)
    app.on_response_prepare.append(problems.add_request_id)
    app.on_response_prepare.append(agent_origins.allow)
    app[sse.FOLLOWERS] = sse.StreamLimiter(sse.FOLLOWERS_MAX, "streams")
    app[sse.WAITING] = sse.StreamLimiter(sse.WAITING_MAX, "waits")
    for key in (sse.FOLLOWERS, sse.WAITING):
        app.on_shutdown.append(app[key].close)
    app[ROW_WATCHERS] = RowWatchers(context.service.context.replica)
    _read_logs_of_failures(app, context)
    app[runs.LISTS] = Shares(runs.LISTS_MAX)
    app[LATE_BODY] = _check_again
    app[LARGE] = Shares(LARGE_BODIES_MAX)
    app[ROLES] = {}
    router, routes = _startup_routing()
    for resource in router.resources():
        app.router.register_resource(resource)
    _add_roles(app, routes)
    console.add_to(app)
    app.router.register_resource(LateRoutes(partial(_load_late_routes, app)))
    return app


def _read_logs_of_failures(app: web.Application, context: ApiContext) -> None:
    """Let the service read the logs of failed runs, for as long as the application runs."""
    service = context.service

    def connect() -> None:
        service.problems.endings.read_output = partial(logs.last_lines, context, count=SEARCHED_LINES)

    async def close(_app: web.Application) -> None:
        if service.has_tracking:
            await service.problems.endings.close()

    service.when_tracking(connect)
    app.on_cleanup.append(close)


async def _load_late_routes(app: web.Application) -> web.UrlDispatcher:
    """Return the router of the routes that are not startup routes. Their handlers can use data tracking."""
    await app[CONTEXT].service.load_tracking()
    router, routes = await asyncio.to_thread(_late_routing)
    _add_roles(app, routes)
    return router


def _add_roles(app: web.Application, routes: Mapping[problems.Handler, Route]) -> None:
    for handler, route in routes.items():
        app[ROLES][handler] = None if route.path == METRICS and app[CONTEXT].access.metrics_open else route.role


@cache
def _startup_routing() -> _Routing:
    return _routing(STARTUP_ROUTES)


@cache
def _late_routing() -> _Routing:
    from agent.api.all_routes import SERVED

    return _routing(route for route in SERVED if route not in STARTUP_ROUTES)


def _routing(routes: Iterable[Route]) -> _Routing:
    """Return a router, and the route of each handler. They have no state, so applications share them."""
    router = web.UrlDispatcher()
    by_handler = {_handler(route): route for route in routes}
    for handler, route in by_handler.items():
        pattern = route.path.replace("{path}", "{path:.+}")  # a file's path can contain slashes and braces
        router.add_route(route.method, pattern, handler)
        if route.method == "GET":
            router.add_route("HEAD", pattern, handler)
    return router, by_handler


def _handler(route: Route) -> problems.Handler:
    """Return the route's handler, extended by what all routes have in common."""

    async def handle(request: web.Request) -> web.StreamResponse:
        parameters = await read_query(request, route.query)
        if isinstance(parameters, ReadQuery) and (parameters.consistent or parameters.min_index):
            auth.check_again(request)  # it was admitted by an older table
        if isinstance(parameters, ReadQuery) and parameters.consistent and route.method in READS:
            with consistent_read(context_of(request).service.context.replica.applied_index):
                return await auth.respond(request, route, await route.read(request, parameters))
        if route.body_bytes_max <= BODY_BYTES_MAX or _is_small(request):
            response = await auth.respond(request, route, await route.read(request, parameters))
        else:
            async with _room(request):
                response = await auth.respond(request, route, await route.read(request, parameters))
        if route.method not in READS and route.role not in (None, Role.VIEWER) and not route.name.startswith(SUBMIT):
            client = {"who": auth.caller(request).name, "address": request.remote}
            log.info("changed", extra={"operation": route.name, **_logged_path(request), **client})
        return response

    return handle


def _is_small(request: web.Request) -> bool:
    """Return whether the body is certainly small. The size of a compressed body is unknown."""
    length = request.content_length
    return length is not None and 0 < length <= BODY_BYTES_MAX and "Content-Encoding" not in request.headers


@asynccontextmanager
async def _room(request: web.Request) -> AsyncIterator[None]:
    """Hold one of the places for large bodies. Other large requests wait before their bodies are read (P12)."""
    async with AsyncExitStack() as stack:
        try:
            async with asyncio.timeout(LARGE_WAIT_S):
                await stack.enter_async_context(request.app[LARGE].place(auth.caller(request).principal))
        except TimeoutError as error:
            request.app[CONTEXT].metrics.limited("uploads")
            text = "the agent is receiving too many large requests; try again"
            raise Refusal("overloaded", text, 429, retry_after_s=5) from error
        yield


@web.middleware
async def _guard(request: web.Request, handler: problems.Handler) -> web.StreamResponse:
    asked = agent_origins.preflight(request)
    if asked is not None:
        return asked
    context = request.app[CONTEXT]
    replica = context.service.context.replica
    if replica.has_delayed_learners and _needs_fresh_table(problems.route_of(request)):
        # Before authentication, so that a revoked token is refused (P8). Strangers cannot flood the leader (P12).
        await replica.catch_up_if_delayed(is_paced=not auth.is_recognised(request))
    await auth.admit(request)
    auth.enforce_rate_limit(request)
    if replica.leads or role_of(request) is None:
        return await handler(request)
    # The table of an agent that joins is older than the access file, which may demand a token (P8).
    joins = auth.caller(request).principal == auth.LOCAL and context.agent_id not in replica.table.rows.agents
    if request.method not in READS or joins:
        await catch_up(replica)  # a write is checked against the current run table, not an old one (P6)
        await auth.admit(request)  # the token too
        return await handler(request)
    try:
        return await handler(request)
    except Refusal as refusal:
        if refusal.status != 404 or refusal.code in LOOKED_UP:
            raise
    await catch_up(replica)  # another agent may have created it a moment ago (P6)
    await auth.admit(request)
    return await handler(request)


def _needs_fresh_table(route: str) -> bool:
    """Return False for health checks, metrics and the files of the web UI, which must not add load to the leader."""
    return route.startswith(("/api/", auth.AIRFLOW)) and not route.endswith("/health")


async def _check_again(request: web.Request) -> None:
    """Refuse a write whose token expired or was deleted while its body was being sent."""
    replica = request.app[CONTEXT].service.context.replica
    if not replica.leads:
        await catch_up(replica)
    auth.check_again(request)


async def _add_staleness(request: web.Request, response: web.StreamResponse) -> None:
    """Add the header `Prime-Stale` to responses to reads if this agent has no contact to a leader (P6).

    Add `Prime-Time-Ahead` if the table's time is ahead, which can be the reason for any wait (P11).
    """
    context = request.app[CONTEXT]
    if request.method in {"GET", "HEAD"} and response.status < 400 and role_of(request) is not None:
        meta = views.meta(context)
        if meta.leader is None:
            response.headers[STALE] = NEVER if meta.age_ms is None else str(meta.age_ms)
        if ahead_ms := context.service.context.replica.table_ahead_ms():
            response.headers[TIME_AHEAD] = str(ahead_ms // 1000)


async def _add_agents(request: web.Request, response: web.StreamResponse) -> None:
    """Name the cluster and some other agents of it, so that a client can go on with them (P6)."""
    context = request.app[CONTEXT]
    if response.status < 400 and role_of(request) is not None and (others := agent_origins.others_of(context)):
        response.headers[CLUSTER] = context.service.context.replica.table.rows.cluster
        response.headers[AGENTS] = ", ".join(others)


async def _add_version(_request: web.Request, response: web.StreamResponse) -> None:
    """Name this agent's version, so that a client need not ask whether the agent is too old."""
    response.headers[VERSION_HEADER] = __version__


def _logged_path(request: web.Request) -> dict[str, str]:
    """Return the log field with a request's path, unless it may contain a secret, as in `secrets/NAME=value`."""
    route = problems.route_of(request)
    has_invalid_name = route.endswith("/secrets/{name}") and not SECRET_NAME.fullmatch(request.match_info["name"])
    return {} if route == problems.NO_ROUTE or has_invalid_name else {"path": request.path[:PATH_MAX]}


@web.middleware
async def _observe(request: web.Request, handler: problems.Handler) -> web.StreamResponse:
    """Log and count each request."""
    begin_s = loop_time()
    status = GONE
    try:
        response = await handler(request)
    except ConnectionResetError:  # aiohttp would log a traceback
        if request.transport is not None:
            raise
        return web.Response(status=GONE)
    else:
        status = response.status
        return response
    finally:
        route = problems.route_of(request)
        took_s = loop_time() - begin_s
        request.app[CONTEXT].metrics.request(request.method, route, status, took_s)
        known = auth.known_caller()
        fields = {"method": request.method, "route": route, "status": status, "ms": round(took_s * 1000)}
        fields |= {"principal": known.name if known is not None else None, "address": request.remote}
        fields |= _logged_path(request)
        often = status == 200 if route == METRICS else role_of(request) is None
        log.log(logging.DEBUG if often else logging.INFO, "answered", extra=fields)
