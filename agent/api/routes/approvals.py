"""Routes for the questions that wait for a person."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.schemas.run_schema import AcceptedAnswer
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.approvals.approvals import ApprovalView
from prime._contract import CHOICES_MAX

ROUTES: Final = Routes()


class ApprovalsQuery(s.ReadQuery, frozen=True):
    """Which questions to list. `run` is the id of a run, or the beginning of the id."""

    project: str | None = None
    run: str | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=5000)] = 1000


class ApprovalsAnswer(s.View, frozen=True):
    """Open questions, oldest first. `total` also counts those beyond the limit."""

    approvals: list[ApprovalView]
    total: int
    meta: s.MetaView


class DecisionBody(s.Request, frozen=True):
    """The answer to a question.

    - `options`: such as `["Approve"]` or `["Reject"]`.
    - `params`: values for the form of a DAG's task. Missing ones get their defaults.
    - `attempt`: that of the question which was shown. If another one is open by now, the response is 409.
    """

    options: Annotated[list[str], msgspec.Meta(max_length=CHOICES_MAX)]
    params: dict[str, Any] = msgspec.field(default_factory=dict)
    reason: s.Words = ""
    attempt: Annotated[int, msgspec.Meta(ge=1, le=2**53)] | None = None


@ROUTES.read("/api/v1/approvals", "listApprovals", Within.FILTERED, refusals=(409,))
async def _list(request: web.Request, query: ApprovalsQuery) -> ApprovalsAnswer:
    """List pending approval requests."""
    context = context_of(request)
    service = context.service
    reach(request).require_project(service.catalog.table, query.project)
    found, total = await service.approvals.open(caller(request), query.limit, project=query.project, run_id=query.run)
    return ApprovalsAnswer(approvals=found, total=total, meta=views.meta(context))


@ROUTES.add(
    "POST",
    "/api/v1/runs/{run}/instances/{instance}/decision",
    "decide",
    Role.VIEWER,
    Within.RUN,
    refusals=(409, 422),
)
async def _decide(request: web.Request, sent: DecisionBody) -> AcceptedAnswer:
    """Approve or reject a request. The caller must be listed in `by`, or be an operator if `by` is empty."""
    info = request.match_info
    who = caller(request).stating(sent.reason)
    done = await context_of(request).service.approvals.decide(
        info["run"], info["instance"], who, options=sent.options, params=sent.params, attempt=sent.attempt
    )
    return views.accepted(done)
