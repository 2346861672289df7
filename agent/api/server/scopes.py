"""The one place that checks the role and the scope of a route (P8, docs/design/access.md).

An object that the caller may not read gives the same 404 as a missing one. A 403 names the missing grant, and never
depends on the existence of such an object.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from aiohttp import web

from agent.api.schemas.schema import Request
from agent.api.server.routing import Within, context_of
from agent.runtable.rows.catalog_rows import Role, tested_project
from agent.service.actions.run_again import as_named_now
from agent.service.auth.caller import Caller
from agent.service.auth.rights import Rights
from agent.service.context import NotFound, not_found
from agent.service.jobs.name_owners import refuse_foreign_names
from agent.service.tests import owns
from agent.services import Service

OF_PROJECT: Final = frozenset({Within.IN_PROJECT, Within.PROJECT, Within.NAMESPACE, Within.JOB, Within.JOBS})
HINTED: Final = frozenset({"unknown_project", "unknown_job"})  # their suggestions can be names of other teams


class _Named(NamedTuple):
    """What a request is about; "" = it names none."""

    project: str
    namespace: str
    jobs: list[str]

    @classmethod
    def of(cls, request: web.Request, sent: Request) -> _Named:
        """Return the names in the path, or else in the body or the query."""
        path = request.match_info
        project, namespace = (path.get(key) or getattr(sent, key, None) or "" for key in ("project", "namespace"))
        return cls(project, namespace, [path["job"]] if "job" in path else getattr(sent, "jobs", []))


def check_role(rights: Rights, role: Role) -> None:
    """Refuse a caller before its request is read, if no grant for a project or a namespace can help it."""
    if role is Role.ADMIN or not any(grant.project for grant in rights.grants):
        rights.require(role)


async def check_scope(request: web.Request, who: Caller, role: Role, scope: Within, sent: Request) -> None:
    """Raise Refusal unless a caller has a role where a request needs it. sent: its body, or else its query."""
    rights = who.rights
    service = context_of(request).service
    if rights.everywhere(role):
        return
    if scope in OF_PROJECT:
        _check_in_project(service, who, role, scope, _Named.of(request, sent))
    elif scope is Within.RUN:
        request.match_info["run"] = await _check_run(service, rights, role, request.match_info["run"])
    elif scope not in {Within.ANY, Within.FILTERED}:
        rights.require(role)
    elif not rights.somewhere(role):
        raise rights.refusal(f"the grant {role}@PROJECT/NAMESPACE for the selected jobs")


def _check_in_project(service: Service, who: Caller, role: Role, scope: Within, named: _Named) -> None:
    rights = who.rights
    project, namespace, jobs = named
    if rights.allows_project(role, project):
        return
    if tested_project(project):
        if not owns(who, service.catalog.projects().get(project), project):
            _require_visible(project, visible=rights.allows_project(Role.VIEWER, project))
            rights.require(role, project)
        if scope is Within.PROJECT or (scope is Within.NAMESPACE and not namespace):
            return  # the settings, plugins and secrets of a test are its owner's
    if scope in {Within.PROJECT, Within.NAMESPACE}:
        rights.require(role, project, namespace if scope is Within.NAMESPACE else "")
        return
    if role is Role.VIEWER or scope is not Within.IN_PROJECT:
        _require_visible(project, visible=rights.in_project(project))
    if scope is not Within.IN_PROJECT:
        for name in jobs:
            _check_job(service, rights, role, project, name)
    if not rights.in_project(project, role):
        raise rights.refusal(f"the grant {role}@{project}/NAMESPACE for any namespace")


def _require_visible(project: str, *, visible: bool) -> None:
    if not visible:
        raise not_found("unknown_project", "project", project, ())


def _check_job(service: Service, rights: Rights, role: Role, project: str, name: str) -> None:
    """Check the role for a job. If the job is not applied, the role is needed for the whole project."""
    service.catalog.project(project)
    job = service.catalog.defined(project, name)
    namespace = "" if job is None else job.namespace
    if not rights.sees(project, namespace):
        raise not_found("unknown_job", f"job in project {project} called", name, (), project)
    rights.require(role, project, namespace)


async def _check_run(service: Service, rights: Rights, role: Role, begin: str) -> str:
    """Check a run, and return its full id.

    The result of an ended run counts for the job that has its name now, which can be in another namespace.
    """
    run = await service.queries.run(begin, rights)
    rights.require(role, run.project, run.namespace)
    if run.final and role is not Role.VIEWER:
        name = as_named_now(service.context, run).job
        refuse_foreign_names(service.catalog.table, run.project, [name], rights, role)
    return run.id


@contextmanager
def without_hints(rights: Rights, scope: Within) -> Iterator[None]:
    """Remove the suggested project or job from a 404 of a route that filters nothing itself."""
    try:
        yield
    except NotFound as refusal:
        if refusal.code not in HINTED or scope is Within.FILTERED or rights.everywhere(Role.VIEWER):
            raise
        raise NotFound(refusal.code, refusal.fact, project=refusal.project) from None
