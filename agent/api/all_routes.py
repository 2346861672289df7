"""Every route of the API. An agent imports this module when a request first needs one that is not a startup route."""

from __future__ import annotations

import asyncio
from functools import cache
from typing import Final

import msgspec
from aiohttp import web

from agent.api.airflow import routes as airflow
from agent.api.routes import (
    access,
    approvals,
    artifacts,
    asset_imports,
    board,
    catalog,
    changes,
    cluster,
    codes,
    deployments,
    kept_files,
    logs,
    new_defaults,
    notifications,
    partitions,
    pipelines,
    pools,
    repairs,
    replays,
    results,
    run_plans,
    runs,
    schedules,
    sessions,
    states,
    support,
    tables,
    tests,
    tick_records,
    uploads,
    values,
    watchers,
    webhooks,
)
from agent.api.routes import problems as problem_routes
from agent.api.server import auth
from agent.api.server.openapi import document
from agent.api.server.path_prefix import prefix_of
from agent.api.server.routing import Route, Routes, context_of

_DOCUMENT: Final = Routes()


@cache
def _openapi(version: str) -> bytes:
    """Return the OpenAPI document. Few agents are asked for it, and it takes longer than the rest of a start."""
    return msgspec.json.encode(document(ROUTES, version))


@_DOCUMENT.public("GET", "/openapi.json", "openapi")
async def _serve_openapi(request: web.Request) -> msgspec.Raw:
    """Get the OpenAPI document."""
    encoded = await asyncio.to_thread(_openapi, context_of(request).version)
    if prefix := prefix_of(request):
        parts = msgspec.json.decode(encoded, type=dict[str, msgspec.Raw])
        encoded = msgspec.json.encode({**parts, "servers": [{"url": prefix}]})
    return msgspec.Raw(encoded)


ROUTES: Final[tuple[Route, ...]] = (
    *board.ROUTES,
    *catalog.ROUTES,
    *changes.ROUTES,
    *schedules.ROUTES,
    *tick_records.ROUTES,
    *tables.ROUTES,
    *runs.ROUTES,
    *uploads.ROUTES,
    *values.ROUTES,
    *results.ROUTES,
    *artifacts.ROUTES,
    *watchers.ROUTES,
    *webhooks.ROUTES,
    *run_plans.ROUTES,
    *pipelines.ROUTES,
    *replays.ROUTES,
    *problem_routes.ROUTES,
    *repairs.ROUTES,
    *pools.ROUTES,
    *partitions.ROUTES,
    *states.ROUTES,
    *kept_files.ROUTES,
    *asset_imports.ROUTES,
    *codes.ROUTES,
    *deployments.ROUTES,
    *new_defaults.ROUTES,
    *approvals.ROUTES,
    *access.ROUTES,
    *tests.ROUTES,
    *logs.ROUTES,
    *notifications.ROUTES,
    *cluster.ROUTES,
    *support.ROUTES,
    *auth.ROUTES,
    *sessions.ROUTES,
    *_DOCUMENT,
)
SERVED: Final = (*ROUTES, *airflow.ROUTES)
"""These routes and Airflow's, which the OpenAPI document leaves out."""
