"""Routes for projects, plugins, jobs and secrets."""

from __future__ import annotations

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import catalog_schema as c
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import JOBS_BODY_BYTES_MAX, Route, body, context_of, json_response, query, read
from agent.jobspec.files.job import dump_job
from agent.jobspec.files.plugin import BUILTIN, Plugin, PluginKind
from agent.runtable.rows.catalog_rows import Namespace
from agent.service import JobFile
from agent.service.jobs.job_plans import JobPlan
from agent.util.timestamps import moment


def job_file(sent: s.JobSpecFile) -> JobFile:
    """Convert a submitted job file."""
    parents = [(parent.path, parent.yaml) for parent in sent.parents]
    return JobFile(sent.path, sent.yaml, sent.assets, parents, sent.executable)


async def _list_projects(request: web.Request) -> web.Response:
    await read(request, s.ReadQuery)
    rows = context_of(request).service.catalog.projects()
    return json_response(c.ProjectsView(projects=[views.project(name, row) for name, row in sorted(rows.items())]))


async def _show_project(request: web.Request) -> web.Response:
    await read(request, s.ReadQuery)
    name = request.match_info["project"]
    return json_response(views.project(name, context_of(request).service.catalog.project(name)))


async def _put_project(request: web.Request) -> web.Response:
    sent = await body(request, c.ProjectBody)
    done = await context_of(request).service.catalog.put_project(
        request.match_info["project"],
        config=sent.config,
        variables=sent.variables,
        presets=_presets(sent.presets),
        namespaces=_namespaces(sent.namespaces),
        caller=caller(request),
    )
    return json_response(views.applied(done))


def _presets(sent: dict[str, c.PresetBody] | None) -> dict[str, dict[str, str]] | None:
    return None if sent is None else {name: msgspec.to_builtins(preset) for name, preset in sent.items()}


def _namespaces(sent: dict[str, c.NamespaceBody] | None) -> dict[str, Namespace] | None:
    return None if sent is None else {name: Namespace(scope.config, scope.variables) for name, scope in sent.items()}


async def _list_plugins(request: web.Request) -> web.Response:
    await read(request, s.ReadQuery)
    catalog = context_of(request).service.catalog
    name = request.match_info["project"]
    catalog.project(name)
    return json_response(
        c.PluginsView(plugins=[_plugin(plugin) for _name, plugin in sorted(catalog.plugins(name).items())])
    )


def _plugin(plugin: Plugin) -> c.PluginView:
    version = plugin.versions.get(plugin.default_version)
    return c.PluginView(
        name=plugin.name,
        kind=plugin.kind,
        hook_type=None if plugin.kind is PluginKind.TASK else plugin.hook_type,
        description=plugin.description,
        executor=plugin.executor,
        image=f"{version.image}:{version.tag}".rstrip(":") if version is not None else "",
        built_in=plugin.name in BUILTIN,
    )


async def _put_plugins(request: web.Request) -> web.Response:
    sent = await body(request, c.PluginsBody)
    files = [(file.path, file.yaml) for file in sent.plugins]
    catalog = context_of(request).service.catalog
    return json_response(
        views.applied(await catalog.put_plugins(request.match_info["project"], files, caller(request)))
    )


async def _list_jobs(request: web.Request) -> web.Response:
    project = request.match_info["project"]
    if "namespace" in request.match_info:
        await read(request, s.ReadQuery)
        namespace: str | None = request.match_info["namespace"]
    else:
        namespace = (await read(request, c.JobsQuery)).namespace
    service = context_of(request).service
    rows, state = service.catalog.jobs(project, namespace), service.schedules.state
    return json_response(
        c.JobsView(jobs=[views.job(project, name, row, state(project, name, row)) for name, row in rows.items()])
    )


async def _show_job(request: web.Request) -> web.Response:
    await read(request, s.ReadQuery)
    service = context_of(request).service
    catalog = service.catalog
    project, name = request.match_info["project"], request.match_info["job"]
    row = catalog.job(project, name)
    blob = await catalog.job_blob(row)
    names = await catalog.config_names(project, blob)
    status = service.schedules.status(project, name)
    return json_response(
        c.JobDetailView(
            job=views.job(project, name, row, service.schedules.state(project, name, row)),
            spec=msgspec.to_builtins(blob.job),
            assets=blob.assets,
            yaml=dump_job(blob.job),
            config_names=sorted(names.config),
            variables=sorted(names.variables or ()),
            schedule=views.schedule(status, service.context.now_ms()) if status is not None else None,
        )
    )


async def _put_jobs(request: web.Request) -> web.Response:
    sent = await body(request, c.JobsBody, JOBS_BODY_BYTES_MAX)
    files = [job_file(spec) for spec in sent.specs]
    done = await context_of(request).service.catalog.put_jobs(
        request.match_info["project"],
        request.match_info["namespace"],
        files,
        caller(request),
        dry_run=sent.dry_run,
        move=sent.move,
    )
    return json_response(views.jobs_applied(done))


async def _plan_jobs(request: web.Request) -> web.Response:
    sent = await body(request, c.PlanBody, JOBS_BODY_BYTES_MAX)
    info, files = request.match_info, [job_file(spec) for spec in sent.specs]
    plans = await context_of(request).service.job_plans.plan(
        info["project"],
        info["namespace"],
        files,
        sent.config,
        variables=sent.variables,
        presets=_presets(sent.presets),
        namespaces=_namespaces(sent.namespaces),
    )
    return json_response(c.PlanView(jobs=[_planned(plan) for plan in plans]))


async def _plan_dependencies(request: web.Request) -> web.Response:
    sent = await body(request, c.DependencyPlanBody, JOBS_BODY_BYTES_MAX)
    plans = context_of(request).service.job_plans
    plan = await plans.dependencies(request.match_info["project"], sent.drafts, sent.deleted)
    changes = [
        c.PlannedDependencyView(
            job="/".join(change.job),
            on="/".join(change.on),
            effect="added" if change.added else "removed",
            resource=change.resource,
        )
        for change in plan.changes
    ]
    return json_response(c.DependencyPlanView(dependencies=changes, warnings=list(plan.warnings)))


def _planned(plan: JobPlan) -> c.PlannedJobView:
    return c.PlannedJobView(
        name=plan.name,
        effect=plan.effect,
        changes=[c.PlannedValueView(what=what, before=before, after=after) for what, before, after in plan.changes],
        texts=dict(plan.texts),
        next_tick=c.NextTickChangeView(before=views.maybe(plan.next_ms[0]), after=views.maybe(plan.next_ms[1]))
        if plan.next_ms is not None
        else None,
        draft=plan.draft,
    )


async def _delete_job(request: web.Request) -> web.Response:
    info, catalog = request.match_info, context_of(request).service.catalog
    done = await catalog.delete_job(info["project"], info["namespace"], info["job"], caller(request))
    return json_response(views.applied(done))


async def _list_secrets(request: web.Request) -> web.Response:
    await read(request, s.ReadQuery)
    catalog, project = context_of(request).service.catalog, request.match_info["project"]
    return json_response(
        c.SecretsView(
            secrets=[
                c.SecretView(name=name, namespace=namespace, updated_at=moment(at_ms))
                for namespace, name, at_ms in catalog.secrets(project)
            ],
            external=[
                c.ExternalSecretView(name=name, namespace=namespace, source=kind)
                for namespace, name, kind in catalog.external_secrets(project)
            ],
        )
    )


async def _put_secret(request: web.Request) -> web.Response:
    sent = await body(request, c.SecretBody)
    info = request.match_info
    catalog = context_of(request).service.catalog
    done = await catalog.put_secret(info["project"], sent.namespace, info["name"], sent.value, caller(request))
    return json_response(views.applied(done))


async def _delete_secret(request: web.Request) -> web.Response:
    info, catalog = request.match_info, context_of(request).service.catalog
    namespace = query(request, c.SecretQuery).namespace
    done = await catalog.delete_secret(info["project"], namespace, info["name"], caller(request))
    return json_response(views.applied(done))


_P = "/api/v1/projects/{project}"
ROUTES = (
    Route(
        method="GET",
        path="/api/v1/projects",
        name="listProjects",
        summary="All projects",
        handler=_list_projects,
        query=s.ReadQuery,
        response=c.ProjectsView,
    ),
    Route(
        method="GET",
        path=_P,
        name="showProject",
        summary="A project",
        handler=_show_project,
        query=s.ReadQuery,
        response=c.ProjectView,
        refusals=(404,),
    ),
    Route(
        method="PUT",
        path=_P,
        name="putProject",
        summary="Create or change a project",
        handler=_put_project,
        body=c.ProjectBody,
        response=s.AppliedView,
        refusals=(422,),
    ),
    Route(
        method="GET",
        path=f"{_P}/plugins",
        name="listPlugins",
        summary="The plugins that jobs of the project can use",
        handler=_list_plugins,
        query=s.ReadQuery,
        response=c.PluginsView,
        refusals=(404,),
    ),
    Route(
        method="POST",
        path=f"{_P}/plugins",
        name="applyPlugins",
        summary="Apply plugins, all or none",
        handler=_put_plugins,
        body=c.PluginsBody,
        response=s.AppliedView,
        refusals=(422,),
    ),
    Route(
        method="GET",
        path=f"{_P}/jobs",
        name="listProjectJobs",
        summary="Jobs of a project",
        handler=_list_jobs,
        query=c.JobsQuery,
        response=c.JobsView,
        refusals=(404,),
    ),
    Route(
        method="GET",
        path=f"{_P}/jobs/{{job}}",
        name="showJob",
        summary="An applied job with its spec",
        handler=_show_job,
        query=s.ReadQuery,
        response=c.JobDetailView,
        refusals=(404,),
    ),
    Route(
        method="GET",
        path=f"{_P}/namespaces/{{namespace}}/jobs",
        name="listJobs",
        summary="Jobs of a namespace",
        handler=_list_jobs,
        query=s.ReadQuery,
        response=c.JobsView,
        refusals=(404,),
    ),
    Route(
        method="POST",
        path=f"{_P}/namespaces/{{namespace}}/jobs",
        name="applyJobs",
        summary="Apply jobs, all or none",
        handler=_put_jobs,
        body=c.JobsBody,
        response=c.JobsAppliedView,
        refusals=(409, 422),
        body_bytes_max=JOBS_BODY_BYTES_MAX,
    ),
    Route(
        method="POST",
        path=f"{_P}/namespaces/{{namespace}}/plan",
        name="planJobs",
        summary="What applying jobs would change; stores nothing",
        handler=_plan_jobs,
        body=c.PlanBody,
        response=c.PlanView,
        refusals=(422,),
        body_bytes_max=JOBS_BODY_BYTES_MAX,
    ),
    Route(
        method="POST",
        path=f"{_P}/dependencies/plan",
        name="planDependencies",
        summary="The inferred dependencies that applying planned jobs would add or remove; stores nothing",
        handler=_plan_dependencies,
        body=c.DependencyPlanBody,
        response=c.DependencyPlanView,
        refusals=(422,),
        body_bytes_max=JOBS_BODY_BYTES_MAX,
    ),
    Route(
        method="DELETE",
        path=f"{_P}/namespaces/{{namespace}}/jobs/{{job}}",
        name="deleteJob",
        summary="Delete a job; its runs are kept",
        handler=_delete_job,
        response=s.AppliedView,
        refusals=(404,),
    ),
    Route(
        method="GET",
        path=f"{_P}/secrets",
        name="listSecrets",
        summary="The names of a project's secrets",
        handler=_list_secrets,
        query=s.ReadQuery,
        response=c.SecretsView,
        refusals=(404,),
    ),
    Route(
        method="PUT",
        path=f"{_P}/secrets/{{name}}",
        name="putSecret",
        summary="Create or replace a secret",
        handler=_put_secret,
        body=c.SecretBody,
        response=s.AppliedView,
        refusals=(404, 422),
    ),
    Route(
        method="DELETE",
        path=f"{_P}/secrets/{{name}}",
        name="deleteSecret",
        summary="Delete a secret",
        handler=_delete_secret,
        query=c.SecretQuery,
        response=s.AppliedView,
        refusals=(404,),
    ),
)
