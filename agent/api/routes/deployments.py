"""Routes that apply a project as a whole, list its deployments, and roll one back."""

from __future__ import annotations

import asyncio
from typing import Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.routes.catalog import job_file, plugin_files, settings_of
from agent.api.schemas import deployment_schema as d
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import JOBS_BODY_BYTES_MAX, Routes, Within, catch_up, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.deployment_rows import Deployed
from agent.service.context import Accepted, JobFile
from agent.service.jobs import sources
from agent.service.jobs.changes import Changes
from agent.service.jobs.environments import refuse_first
from agent.util.timestamps import moment

_D = "/api/v1/projects/{project}/deployments"
_WITH_JOBS: Final[dict[str, Any]] = {"refusals": (409, 422), "body_bytes_max": JOBS_BODY_BYTES_MAX}
ROUTES: Final = Routes()


@ROUTES.add("POST", _D, "deploy", Role.USER, Within.IN_PROJECT, **_WITH_JOBS)
async def _deploy(request: web.Request, sent: d.DeploymentBody) -> d.DeployedView:
    """Apply settings, plugins and jobs, and delete jobs, atomically."""
    service = context_of(request).service
    project = request.match_info["project"]
    who = caller(request)
    settings = sent.settings
    changes = Changes(
        settings=None
        if settings is None
        else settings_of(settings, settings.environment, switch=settings.switch_environment),
        plugins=plugin_files(sent.plugins),
        files=await asyncio.to_thread(_by_namespace, sent.specs),
        stored=sources.redeem(service.context, project, sent.receipts, who),
        unchanged=sent.unchanged,
        deleted=sent.deleted,
        skipped=sent.skipped,
        move=sent.move,
        prune_partitions=sent.prune_partitions,
        accept_defaults=sent.accept_defaults,
        is_recorded=sent.record,
        commit=sent.commit,
        dirty=sent.dirty,
    )
    changes.require_roles(project, who.rights)
    await catch_up(service.context.replica)  # no command may follow, so nothing else would reveal that it is behind
    if settings is not None and not who.rights.allows_project(Role.USER, project):
        refuse_first(service.context, project, settings.environment)
    return _deployed(await service.applier.deploy(project, changes, who))


@ROUTES.add("POST", f"{_D}/parts", "stageDeployment", Role.USER, Within.IN_PROJECT, **_WITH_JOBS)
async def _stage(request: web.Request, sent: d.DeploymentPartBody) -> d.ReceiptView:
    """Upload some jobs of a large deployment, without applying them."""
    service = context_of(request).service
    project = request.match_info["project"]
    files = await asyncio.to_thread(_by_namespace, sent.specs)
    Changes(files=files).require_roles(project, caller(request).rights)
    return d.ReceiptView(
        await sources.stage(service.context, service.catalog.archives, project, files, caller(request))
    )


@ROUTES.read(_D, "listDeployments", Within.IN_PROJECT)
async def _list(request: web.Request, _parameters: s.ReadQuery) -> d.DeploymentsView:
    """List a project's newest deployments."""
    found = context_of(request).service.rollbacks.deployments(request.match_info["project"], caller(request).rights)
    return d.DeploymentsView([_deployment(request, record) for record in found])


@ROUTES.add("POST", f"{_D}/rollback", "rollBack", Role.USER, Within.IN_PROJECT, refusals=(409, 410, 422))
async def _roll_back(request: web.Request, sent: d.RollbackBody) -> d.RolledBackView:
    """Undo a deployment by applying the files that it replaced."""
    service = context_of(request).service
    await catch_up(service.context.replica)
    project = request.match_info["project"]
    back = await service.rollbacks.roll_back(project, sent.number, caller(request), dry_run=sent.dry_run)
    undone = _deployment(request, back.target)
    return d.RolledBackView(undone, back.restored, back.deleted, back.settings, _deployed(back.done))


def _deployment(request: web.Request, record: Deployed) -> d.DeploymentView:
    stamp = record.stamp
    rights = caller(request).rights
    return d.DeploymentView(
        *(stamp.number, stamp.by, moment(stamp.at_ms), stamp.commit, stamp.dirty),
        namespaces=[name for name in record.namespaces if name and rights.sees(request.match_info["project"], name)],
        jobs=record.jobs,
        variables=record.variables,
        settings=record.settings,
        plugins=record.plugins,
        undoes=record.undoes or None,
    )


def _by_namespace(specs: list[d.DeployedFile]) -> dict[str, list[JobFile]]:
    files: dict[str, list[JobFile]] = {}
    for spec in specs:
        files.setdefault(spec.namespace, []).append(job_file(spec))
    return files


def _deployed(done: Accepted) -> d.DeployedView:
    return d.DeployedView(
        **msgspec.structs.asdict(views.jobs_applied(done)),
        deleted={name: list(notes) for name, notes in done.deleted.items()},
        new_plugins=list(done.new_plugins),
        deployment=views.stamp(done.deployment),
    )
