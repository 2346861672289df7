"""What all requests to Airflow's API have in common: DAGs are named by their ids, and errors have Airflow's form."""

from __future__ import annotations

import re
from typing import Final

import msgspec
from aiohttp import web

from agent.api.server import problems
from agent.api.server.auth import AIRFLOW
from prime._dag_contract import job_name

_WITHOUT_PREFIX: Final = re.compile(r"/api/v[12]/(dags|assets|datasets)(/.*)?|/auth/token")
_NO_ROUTE: Final = frozenset({"not_found", "method_not_allowed"})
_WAYS: Final = {  # by a part of the path; the first that matches applies
    "/xcomEntries": "`prime run outputs`",
    "/logs": "`prime run logs`",
    "/clear": "`prime run clear`",
    "/variables": "`prime secret set`, with the name AIRFLOW_VAR_KEY",
    "/connections": "`prime secret set`, with the name AIRFLOW_CONN_ID",
    "/pools": "`prime pool list` and `prime pool set`",
    "/backfills": "`prime backfill`",
    "/importErrors": "`prime job validate`",
    "/dags/~": "a single DAG ID, or `prime run list`",
    "/taskInstances": "the list of a run's taskInstances, `prime run show` or `prime run mark`",
    "/dagRuns": "`prime run list`, `prime run cancel` or `prime run mark`",
    "/dags": "`prime job list`, `prime job show` or `prime job disable`",
    "/assets": "`prime table list`, or `prime run list` for the asset's `--events` job",
    "/datasets": "`prime table list`, or `prime run list` for the dataset's `--events` job",
    "/users": "`prime token new`",
    "/roles": "`prime token new`",
}


@web.middleware
async def middleware(request: web.Request, handler: problems.Handler) -> web.StreamResponse:
    """Replace a DAG's id by the name of its job before the check of rights, and translate an error afterwards."""
    if not (request.path.startswith(AIRFLOW) or _WITHOUT_PREFIX.fullmatch(request.path)):
        return await handler(request)
    if "job" in request.match_info:
        request.match_info["job"] = job_name(request.match_info["job"])
    response = await handler(request)
    if isinstance(response, web.Response) and response.content_type == problems.CONTENT_TYPE:
        _translate(request, response)
    return response


def _translate(request: web.Request, response: web.Response) -> None:
    """Change a problem document, which has the keys of both versions already.

    A route that prime lacks gives 400, because a caller would take 404 for a missing Variable or run. Version 2 has a
    list as the `detail` of 422, so that becomes 400 too.
    """
    assert isinstance(response.body, bytes)
    details = msgspec.json.decode(response.body)
    spans_all = response.status == 404 and "~" in request.path.split("/")
    if details["code"] in _NO_ROUTE or spans_all:
        details |= {"code": "not_supported", "type": "urn:prime:problem:not_supported", "detail": _way(request)}
    if details["code"] == "not_supported" or response.status == 422:
        response.set_status(400)
    response.body = msgspec.json.encode({**details, "status": response.status, "title": response.reason})
    if "/api/v1/" not in request.path:
        response.content_type = "application/json"


def _way(request: web.Request) -> str:
    if not request.path.startswith(AIRFLOW):
        return f"prime serves Airflow's API under {AIRFLOW}PROJECT; add that to the URL"
    path = "/" + request.path.removeprefix(AIRFLOW).partition("/")[2]
    way = next((way for part, way in _WAYS.items() if part in path), "the command line")
    lacks = (
        "prime supports only the Airflow endpoints that list and pause DAGs, start and monitor runs, and post events"
    )
    return f"{lacks}; instead use {way}, or prime's own API (GET /openapi.json)"
