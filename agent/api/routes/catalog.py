"""Routes for projects, plugins, jobs and secrets."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Container
from typing import TYPE_CHECKING, Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import catalog_schema as c
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.old_cli import refuse_old_cli
from agent.api.server.routing import JOBS_BODY_BYTES_MAX, Routes, Within, catch_up, context_of
from agent.jobspec.files.job import dump_job
from agent.jobspec.files.plugin import BUILTIN, Plugin, PluginKind
from agent.jobspec.intervals import zone_of
from agent.jobspec.memory import largest_request
from agent.plugins import shipped
from agent.project.job_digests import text_digest
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Namespace, Project, Role
from agent.service import dag_variables
from agent.service.auth.caller import Caller
from agent.service.context import JobFile
from agent.service.jobs.catalog import Catalog, parse_plugins
from agent.service.jobs.changes import Changes, Settings
from agent.service.jobs.dependency_plans import DependencyPlanView
from agent.service.jobs.environments import environment_of, refuse_first
from agent.service.jobs.job_choice import JobChoice
from agent.service.jobs.notes.warning_plans import WarningPlan
from agent.service.jobs.recent_usage import recent_peak_bytes
from agent.service.jobs.unchanged_jobs import unchanged_jobs
from agent.service.tests import owns
from agent.util.pacing import in_slices
from agent.util.timestamps import moment

if TYPE_CHECKING:  # data tracking is loaded on first use
    from agent.days.board.job_board import Board

_P = "/api/v1/projects/{project}"
_N = f"{_P}/namespaces/{{namespace}}"
_WITH_JOBS: Final[dict[str, Any]] = {"refusals": (409, 422), "body_bytes_max": JOBS_BODY_BYTES_MAX}
ROUTES: Final = Routes()


def job_file(sent: s.JobSpecFile) -> JobFile:
    """Convert a submitted job file."""
    parents = [(parent.path, parent.yaml) for parent in sent.parents]
    return JobFile(
        sent.path,
        sent.yaml,
        sent.assets,
        parents,
        sent.executable,
        sent.files,
        sent.archives,
        sent.matches,
        sent.ignored,
    )


@ROUTES.read("/api/v1/projects", "listProjects", Within.FILTERED)
async def _list_projects(request: web.Request, _parameters: s.ReadQuery) -> c.ProjectsView:
    """List the projects the caller can access."""
    who = caller(request)
    rows = sorted(context_of(request).service.catalog.projects().items())
    return c.ProjectsView(projects=[_project(request, name, row) for name, row in rows if _is_visible(who, name, row)])


def _is_visible(who: Caller, name: str, row: Project) -> bool:
    if row.for_tests:
        return who.rights.allows_project(Role.VIEWER, name) or owns(who, row, name)
    return who.rights.in_project(name)


def _project(request: web.Request, name: str, row: Project) -> c.ProjectView:
    """Return a project with the namespaces that a caller may read."""
    who = caller(request)
    environment = environment_of(context_of(request).service.context, name)
    namespaces = {key: settings for key, settings in row.namespaces.items() if who.rights.sees(name, key)}
    view = views.project(name, msgspec.structs.replace(row, namespaces=namespaces), environment)
    return msgspec.structs.replace(view, schedules=not context_of(request).service.catalog.is_quiet(name))


@ROUTES.read(_P, "showProject", Within.IN_PROJECT)
async def _show_project(request: web.Request, _parameters: s.ReadQuery) -> c.ProjectView:
    """Get a project."""
    name = request.match_info["project"]
    return _project(request, name, context_of(request).service.catalog.project(name))


@ROUTES.add("PUT", _P, "putProject", Role.USER, Within.PROJECT, refusals=(409, 422))
async def _put_project(request: web.Request, sent: c.ProjectBody) -> s.AppliedView:
    """Create or update a project."""
    return await _put_settings(request, settings_of(sent, sent.environment, switch=sent.switch_environment))


async def _put_settings(request: web.Request, settings: Settings) -> s.AppliedView:
    project = request.match_info["project"]
    done = await context_of(request).service.applier.deploy(project, Changes(settings=settings), caller(request))
    return views.applied(dataclasses.replace(done, names=(project,)))


def settings_of(sent: c.SettingsBody, environment: str | None = None, *, switch: bool = False) -> Settings:
    """Convert the submitted settings of a project."""
    return Settings(
        config=sent.config,
        variables=sent.variables,
        presets=_presets(sent.presets),
        namespaces=_namespaces(sent.namespaces),
        environment=environment,
        switch=switch,
        schedules=sent.schedules,
    )


def plugin_files(sent: list[s.SpecFile]) -> list[tuple[str, str]]:
    """Convert submitted plugins."""
    return [(file.path, file.yaml) for file in sent]


def _presets(sent: dict[str, c.PresetBody] | None) -> dict[str, dict[str, str]] | None:
    return None if sent is None else {name: msgspec.to_builtins(preset) for name, preset in sent.items()}


@ROUTES.add("PUT", _N, "putNamespace", Role.USER, Within.NAMESPACE, refusals=(409, 422))
async def _put_namespace(request: web.Request, sent: c.NamespaceSettingsBody) -> s.AppliedView:
    """Replace a namespace's settings, leaving other project settings unchanged."""
    service = context_of(request).service
    project = request.match_info["project"]
    refuse_first(service.context, project, sent.environment)
    namespaces = _namespaces({request.match_info["namespace"]: sent})
    return await _put_settings(request, Settings(namespaces=namespaces, environment=sent.environment))


def _namespaces(sent: dict[str, c.NamespaceBody] | None) -> dict[str, Namespace] | None:
    return None if sent is None else {name: Namespace(scope.config, scope.variables) for name, scope in sent.items()}


@ROUTES.read(f"{_P}/plugins", "listPlugins", Within.IN_PROJECT)
async def _list_plugins(request: web.Request, _parameters: s.ReadQuery) -> c.PluginsView:
    """List the plugins available to a project."""
    catalog = context_of(request).service.catalog
    name = request.match_info["project"]
    catalog.project(name)
    digests = {own: text_digest(row.yaml) for own, row in catalog.plugin_rows(name).items()}
    plugins = (_plugin(plugin, digests.get(key, "")) for key, plugin in catalog.plugins(name).items())
    return c.PluginsView(plugins=sorted(plugins, key=lambda plugin: (plugin.shipped, plugin.name)))


def _plugin(plugin: Plugin, digest: str) -> c.PluginView:
    version = plugin.versions.get(plugin.default_version)
    return c.PluginView(
        name=plugin.name,
        kind=plugin.kind,
        hook_type=None if plugin.kind is PluginKind.TASK else plugin.hook_type,
        description=plugin.description,
        executor=plugin.executor,
        image=f"{version.image}:{version.tag}".rstrip(":") if version is not None else "",
        built_in=plugin.name in BUILTIN,
        shipped=plugin is shipped().get(plugin.name),
        digest=digest,
    )


@ROUTES.add("POST", f"{_P}/plugins", "applyPlugins", Role.USER, Within.PROJECT, refusals=(422,))
async def _put_plugins(request: web.Request, sent: c.PluginsBody) -> s.AppliedView:
    """Apply plugins atomically."""
    changes = Changes(plugins=plugin_files(sent.plugins))
    done = await context_of(request).service.applier.deploy(request.match_info["project"], changes, caller(request))
    return views.applied(dataclasses.replace(done, names=done.plugins))


@ROUTES.read(f"{_P}/jobs", "listProjectJobs", Within.IN_PROJECT)
async def _list_project_jobs(request: web.Request, parameters: c.ProjectJobsQuery) -> c.JobsView:
    """List a project's jobs."""
    service = context_of(request).service
    catalog = service.catalog
    choice = parameters.choice(request.match_info["project"])
    if choice is None:
        found = await _jobs(request, parameters.namespace)
    else:
        found = await _jobs(request, None, choice.keys(catalog.table, reach(request)))
    if parameters.last_runs:
        await service.load_tracking()
        board, now_ms = await service.board.read(), service.context.now_ms()
        jobs = [_with_last_run(job, board, now_ms) async for job in in_slices(found.jobs)]
        found = msgspec.structs.replace(found, jobs=jobs)
    if parameters.zones:
        return c.JobsView(jobs=[await _with_zones(catalog, job) async for job in in_slices(found.jobs)])
    return found


def _with_last_run(job: c.JobView, board: Board, now_ms: int) -> c.JobView:
    row = board.get((job.project, job.name))
    if row is None:  # it has just been deleted
        return msgspec.structs.replace(job, last_run=None, median_seconds=None, open_ticks=0, stale_ticks=0)
    return msgspec.structs.replace(
        job,
        last_run=row.last_run_view(now_ms),
        median_seconds=row.median_seconds,
        open_ticks=row.open_ticks,
        stale_ticks=row.stale_ticks,
    )


async def _with_zones(catalog: Catalog, job: c.JobView) -> c.JobView:
    windows = await catalog.windows(job.project, job.name)
    if windows is None:
        return job
    bundle = windows.bundle
    zones = {"data": windows.zone.key, "window": zone_of(bundle).key, "schedule": bundle.job.schedule.location}
    return msgspec.structs.replace(job, zones=zones)


@ROUTES.read(f"{_P}/jobs/{{job}}", "showJob", Within.JOB)
async def _show_job(request: web.Request, _parameters: s.ReadQuery) -> c.JobDetailView:
    """Get an applied job and its spec."""
    service = context_of(request).service
    catalog = service.catalog
    project = request.match_info["project"]
    name = request.match_info["job"]
    row = catalog.definition(project, name)
    blob = await catalog.job_blob(row)
    names = await catalog.config_names(project, blob)
    status = service.schedules.status(project, name)
    return c.JobDetailView(
        job=views.job(project, name, row, service.schedules),
        spec=msgspec.to_builtins(blob.as_written),
        assets=blob.assets,
        files=blob.files or {},
        yaml=dump_job(blob.as_written),
        config_names=sorted(names.config),
        variables=sorted(names.variables or ()),
        schedule=views.schedule(status, service.context.now_ms()) if status is not None else None,
        peak_memory_bytes=await recent_peak_bytes(service.context.replica, project, name),
        memory_request=largest_request(blob.job) or None,
        deployment=views.stamp(row.deployment),
    )


@ROUTES.read(f"{_N}/jobs", "listJobs", Within.NAMESPACE)
async def _list_jobs(request: web.Request, _parameters: s.ReadQuery) -> c.JobsView:
    """List a namespace's jobs."""
    return await _jobs(request, request.match_info["namespace"])


async def _jobs(request: web.Request, namespace: str | None, only: Container[JobKey] | None = None) -> c.JobsView:
    project = request.match_info["project"]
    service = context_of(request).service
    rights = caller(request).rights
    jobs = service.catalog.jobs(project, namespace)
    if not rights.allows_project(Role.VIEWER, project):
        visible = set(rights.namespaces(Role.VIEWER, project))
        jobs = {name: row for name, row in jobs.items() if row.namespace in visible}
    if only is not None:
        jobs = {name: row for name, row in jobs.items() if (project, name) in only}
    rows = in_slices(jobs.items())
    notes = JobChoice(project=project, namespace=namespace).empty_set_notes(service.catalog.table, reach(request))
    return c.JobsView(jobs=[views.job(project, name, row, service.schedules) async for name, row in rows], notes=notes)


@ROUTES.add("POST", f"{_N}/jobs", "applyJobs", Role.USER, Within.NAMESPACE, **_WITH_JOBS)
async def _put_jobs(request: web.Request, sent: c.JobsBody) -> c.JobsAppliedView:
    """Apply jobs atomically."""
    refuse_old_cli(request)
    service = context_of(request).service
    files = await asyncio.to_thread(list, map(job_file, sent.specs))
    if sent.unchanged:  # no command may follow, so nothing else would reveal that this agent is behind
        await catch_up(service.context.replica)
    done = await service.applier.put_jobs(
        request.match_info["project"],
        request.match_info["namespace"],
        files,
        caller(request),
        dry_run=sent.dry_run,
        move=sent.move,
        unchanged={request.match_info["namespace"]: sent.unchanged},
        prune_partitions=sent.prune_partitions,
        accept_defaults=sent.accept_defaults,
    )
    return views.jobs_applied(done)


@ROUTES.preview(f"{_N}/plan", "planJobs", Within.NAMESPACE, **_WITH_JOBS)
async def _plan_jobs(request: web.Request, sent: c.PlanBody) -> c.PlanView:
    """Preview the changes from applying jobs."""
    info = request.match_info
    files = await asyncio.to_thread(list, map(job_file, sent.specs))
    plans = await context_of(request).service.job_plans.plan(
        info["project"],
        info["namespace"],
        files,
        settings_of(sent),
        plugins=plugin_files(sent.plugins),
        caller=caller(request),
    )
    return c.PlanView(jobs=plans)


@ROUTES.preview(f"{_N}/unchanged", "findUnchangedJobs", Within.NAMESPACE, body_bytes_max=JOBS_BODY_BYTES_MAX)
async def _find_unchanged(request: web.Request, sent: c.UnchangedBody) -> c.UnchangedView:
    """Find unchanged jobs that do not need uploading (read-only)."""
    info = request.match_info
    service = context_of(request).service
    found = await unchanged_jobs(
        service.context, service.catalog, info["project"], info["namespace"], sent.digests, sent.plugins
    )
    return c.UnchangedView(jobs=found)


@ROUTES.preview(
    f"{_P}/dependencies/plan",
    "planDependencies",
    Within.IN_PROJECT,
    refusals=(422,),
    body_bytes_max=JOBS_BODY_BYTES_MAX,
)
async def _plan_dependencies(request: web.Request, sent: c.DependencyPlanBody) -> DependencyPlanView:
    """Preview how applying jobs would change inferred dependencies."""
    service = context_of(request).service
    project = request.match_info["project"]
    plan = await service.job_plans.dependencies(project, sent.drafts, sent.deleted, reach(request))
    await service.load_tracking()
    from agent.days.parts import plan_revisions

    revised = await plan_revisions(service.catalog, project, sent.drafts, reach(request))
    warnings = plan.warnings + revised.warnings
    return DependencyPlanView(plan.dependencies, warnings, revised.revisions, revised.restates, plan.unused_state)


@ROUTES.preview(f"{_P}/warnings/plan", "planWarnings", Within.IN_PROJECT, **_WITH_JOBS)
async def _plan_warnings(request: web.Request, sent: c.WarningPlanBody) -> c.WarningPlanView:
    """Preview the warnings from applying jobs."""
    service = context_of(request).service
    project = request.match_info["project"]
    if sent.applied:  # another agent may have stored them
        await catch_up(service.context.replica)
    planning = service.catalog.planning(project, settings_of(sent), parse_plugins(plugin_files(sent.plugins), 0)[0])
    plan = WarningPlan(service.context, planning, project, caller(request))
    found = await plan.warnings(
        sent.previews, applied=sent.applied, unchanged=sent.unchanged, skipped=sent.skipped, deleted=sent.deleted
    )
    return c.WarningPlanView(views.problems(found.warnings), found.notes)


@ROUTES.add("DELETE", f"{_N}/jobs/{{job}}", "deleteJob", Role.USER, Within.JOB)
async def _delete_job(request: web.Request) -> c.JobsAppliedView:
    """Delete a job; its runs are kept."""
    info = request.match_info
    applier = context_of(request).service.applier
    done = await applier.delete_job(info["project"], info["namespace"], info["job"], caller(request))
    return views.jobs_applied(done)


@ROUTES.read(f"{_P}/secrets", "listSecrets", Within.IN_PROJECT)
async def _list_secrets(request: web.Request, _parameters: s.ReadQuery) -> c.SecretsView:
    """List a project's secret names."""
    catalog = context_of(request).service.catalog
    project = request.match_info["project"]
    rights = caller(request).rights

    def view(namespace: str, name: str, at_ms: int) -> c.SecretView:
        place = context_of(request).service.context, project, namespace, name
        return c.SecretView(
            name=name,
            namespace=namespace,
            updated_at=moment(at_ms),
            key=dag_variables.stored_key(*place) or msgspec.UNSET,
            of_trial=dag_variables.is_of_trial(*place) or msgspec.UNSET,
        )

    return c.SecretsView(
        secrets=[
            view(namespace, name, at_ms)
            for namespace, name, at_ms in catalog.secrets(project)
            if not namespace or rights.sees(project, namespace)
        ],
        external=[
            c.ExternalSecretView(name=name, namespace=namespace, source=kind)
            for namespace, name, kind in catalog.external_secrets(project)
            if not namespace or rights.sees(project, namespace)
        ],
    )


@ROUTES.add("PUT", f"{_P}/secrets/{{name}}", "putSecret", Role.USER, Within.NAMESPACE, refusals=(422,))
async def _put_secret(request: web.Request, sent: c.SecretBody) -> s.AppliedView:
    """Create or replace a secret."""
    info = request.match_info
    catalog = context_of(request).service.catalog
    done = await catalog.put_secret(
        info["project"], sent.namespace, info["name"], sent.value, caller(request), sent.key
    )
    return views.applied(done)


@ROUTES.add("DELETE", f"{_P}/secrets/{{name}}", "deleteSecret", Role.USER, Within.NAMESPACE)
async def _delete_secret(request: web.Request, parameters: c.SecretQuery) -> s.AppliedView:
    """Delete a secret."""
    info = request.match_info
    catalog = context_of(request).service.catalog
    done = await catalog.delete_secret(info["project"], parameters.namespace, info["name"], caller(request))
    return views.applied(done)
