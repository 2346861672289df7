"""Routes for the access file, and for what the caller may do."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import BODY_BYTES_MAX, Routes, Within, catch_up, context_of
from agent.service.access.access_files import AccessPlan, NamespacePolicyView
from agent.service.access.changes import AccessChangeView
from agent.service.access.impact import AffectedJobView

_FILE: Final = "/api/v1/access/file"
ROUTES: Final = Routes()


class AccessAnswer(s.View, frozen=True):
    """What the caller may do.

    - `grants`: as `ROLE@SCOPE`.
    - `namespaces`: those that the caller may read, by name. Null = the cluster has no policy.
    """

    name: str
    grants: list[str]
    namespaces: list[NamespacePolicyView] | None
    meta: s.MetaView


class AccessFileAnswer(s.View, frozen=True):
    """The applied access file, without comments, and with `***` for each client secret. Empty if there is none."""

    yaml: str
    meta: s.MetaView


class AccessFileBody(s.Request, frozen=True):
    """An access file.

    - `path`: its name, for messages.
    - `client_secrets`: by issuer, for those with `client_secret: "***"`. The others keep the stored one.
    - `dry_run`: only check it, and report what it would change.
    """

    yaml: str
    path: Annotated[str, msgspec.Meta(max_length=4096)] = "access.yaml"
    client_secrets: dict[str, str] = msgspec.field(default_factory=dict)
    dry_run: bool = False


class AccessRemovalQuery(s.Request, frozen=True):
    """With `dry_run` nothing is removed."""

    dry_run: bool = False


class AccessAppliedView(s.View, frozen=True):
    """What a new access file changes. Without `changes` nothing was written.

    - `affected`: the first of the `affected_count` applied jobs against which its policy has something.
    """

    index: int
    changes: list[AccessChangeView]
    affected: list[AffectedJobView]
    affected_count: int
    warnings: list[s.ProblemView]
    notes: list[str]


def _applied(plan: AccessPlan) -> AccessAppliedView:
    return AccessAppliedView(
        index=plan.index,
        changes=plan.changes,
        affected=plan.affected,
        affected_count=plan.affected_count,
        warnings=views.problems(plan.warnings),
        notes=plan.notes,
    )


@ROUTES.read("/api/v1/access", "showAccess", Within.FILTERED)
async def _show(request: web.Request, _parameters: s.ReadQuery) -> AccessAnswer:
    """Get the caller's grants and namespace policies."""
    context = context_of(request)
    who = caller(request)
    grants = [str(grant) for grant in who.rights.grants]
    namespaces = context.service.access.policies(who.rights)
    return AccessAnswer(name=who.name, grants=grants, namespaces=namespaces, meta=views.meta(context))


@ROUTES.admin("GET", _FILE, "showAccessFile")
async def _read(request: web.Request, _parameters: s.ReadQuery) -> AccessFileAnswer:
    """Get the applied access file."""
    context = context_of(request)
    return AccessFileAnswer(yaml=await context.service.access.text(), meta=views.meta(context))


@ROUTES.admin("PUT", _FILE, "applyAccessFile", refusals=(409, 422), body_bytes_max=2 * BODY_BYTES_MAX)
async def _apply(request: web.Request, sent: AccessFileBody) -> AccessAppliedView:
    """Replace the access file, or preview the changes."""
    service = context_of(request).service
    await catch_up(service.context.replica)  # the file is compared with the applied one
    return _applied(
        await service.access.apply(sent.path, sent.yaml, sent.client_secrets, caller(request), dry_run=sent.dry_run)
    )


@ROUTES.admin("DELETE", _FILE, "deleteAccessFile", refusals=(409,))
async def _remove(request: web.Request, sent: AccessRemovalQuery) -> AccessAppliedView:
    """Remove the access file, including SSO and all policies."""
    service = context_of(request).service
    await catch_up(service.context.replica)
    return _applied(await service.access.remove(caller(request), dry_run=sent.dry_run))
