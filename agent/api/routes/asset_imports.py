"""Routes that load a DAG's results, asset state and events from Airflow."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, catch_up, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.context import COMMAND_BYTES_MAX
from agent.service.dags.asset_imports import AssetImportBody, AssetImports, DagAssetsView, ImportOutcomeView
from agent.service.dags.run_imports import RunImportBody, RunImports

_PATH: Final = "/api/v1/projects/{project}/jobs/{job}/imported-assets"
ROUTES: Final = Routes()


class AssetImportAnswer(s.View, frozen=True):
    """The result for each part of an import, and the log index from which all agents have them."""

    outcomes: list[ImportOutcomeView]
    index: int


class RunImportAnswer(s.View, frozen=True):
    """How many of the results were new, and the log index from which all agents have them."""

    imported: int
    index: int


def _imports(request: web.Request) -> AssetImports:
    """Return the use cases. Few agents need them, so they are loaded with these routes."""
    service = context_of(request).service
    return AssetImports(
        service.context,
        service.catalog,
        service.dags,
        service.dag_runs,
        service.runs,
        service.run_actions,
        service.queries,
    )


@ROUTES.read(_PATH, "listImportableAssets", Within.JOB, refusals=(422,))
async def _show(request: web.Request, _parameters: s.ReadQuery) -> DagAssetsView:
    """List the asset state and events that a DAG can import from Airflow."""
    return await _imports(request).uses(request.match_info["project"], request.match_info["job"])


@ROUTES.add("POST", _PATH, "importAssets", Role.USER, Within.JOB, refusals=(409, 422), body_bytes_max=COMMAND_BYTES_MAX)
async def _load(request: web.Request, sent: AssetImportBody) -> AssetImportAnswer:
    """Import a DAG's asset state, past events and waiting events from Airflow."""
    info = request.match_info
    await catch_up(context_of(request).service.context.replica)
    outcomes = await _imports(request).load(info["project"], info["job"], sent, caller(request))
    return AssetImportAnswer(outcomes=outcomes, index=context_of(request).service.context.replica.table.rows.index)


@ROUTES.add(
    "POST",
    "/api/v1/projects/{project}/jobs/{job}/imported-runs",
    "importRuns",
    Role.USER,
    Within.JOB,
    refusals=(409, 422),
)
async def _load_runs(request: web.Request, sent: RunImportBody) -> RunImportAnswer:
    """Import a DAG's results from Airflow, and whether Airflow still runs it."""
    info = request.match_info
    service = context_of(request).service
    await catch_up(service.context.replica)
    imports = RunImports(service.context, service.catalog, service.queries, service.runs)
    imported = await imports.load(info["project"], info["job"], sent, caller(request))
    return RunImportAnswer(imported=imported, index=service.context.replica.table.rows.index)
