"""Routes for the codes of jobs: which one wrote each day, and how they differ."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.service.code_records import CodeDiffView, JobCodesView
from agent.service.replays.overridden_days import OverriddenDaysView

ROUTES: Final = Routes()


class CodeDiffQuery(s.ReadQuery, frozen=True, kw_only=True):
    """`code`: the number of the code to compare with the applied job."""

    code: Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class JobCodesAnswer(JobCodesView, frozen=True, kw_only=True):
    __doc__ = JobCodesView.__doc__

    overridden: list[OverriddenDaysView]
    meta: s.MetaView


class OldCodeAnswer(msgspec.Struct, frozen=True):
    """The jobs of a project that have ticks or dbt models of old code, by name."""

    jobs: list[JobCodesView]
    meta: s.MetaView


class CodeDiffAnswer(CodeDiffView, frozen=True, kw_only=True):
    __doc__ = CodeDiffView.__doc__

    meta: s.MetaView


@ROUTES.read("/api/v1/projects/{project}/old-code", "listOldCode", Within.IN_PROJECT, refusals=(409, 422))
async def _of_project(request: web.Request, _parameters: s.ReadQuery) -> OldCodeAnswer:
    """List jobs with days or dbt models built by older code."""
    context = context_of(request)
    jobs = await context.service.codes.with_old_code(request.match_info["project"], reach(request))
    return OldCodeAnswer(jobs, views.meta(context))


@ROUTES.read("/api/v1/projects/{project}/jobs/{job}/codes", "listJobCodes", Within.JOB, refusals=(409, 422))
async def _of_job(request: web.Request, _parameters: s.ReadQuery) -> JobCodesAnswer:
    """List a job's code versions and the days each one wrote."""
    context = context_of(request)
    info = request.match_info
    found = await context.service.codes.of_job(info["project"], info["job"], reach(request))
    overridden = []
    if found.recorded:
        overridden = await context.service.codes.overridden(info["project"], info["job"], reach(request))
    return JobCodesAnswer(**msgspec.structs.asdict(found), overridden=overridden, meta=views.meta(context))


@ROUTES.read("/api/v1/projects/{project}/jobs/{job}/code-diff", "diffJobCode", Within.JOB, refusals=(409, 410))
async def _diff(request: web.Request, sent: CodeDiffQuery) -> CodeDiffAnswer:
    """Compare an earlier code version with the applied job."""
    context = context_of(request)
    info = request.match_info
    found = await context.service.codes.diff(info["project"], info["job"], sent.code, caller(request).rights)
    return CodeDiffAnswer(**msgspec.structs.asdict(found), meta=views.meta(context))
