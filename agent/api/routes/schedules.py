"""Routes for schedules."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api import views
from agent.api.schemas import schedule_schema as c
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Route, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.schedules.status import State
from agent.util.timestamps import moment


async def _list(request: web.Request, parameters: c.SchedulesQuery) -> c.SchedulesAnswer:
    context = context_of(request)
    page = await context.service.schedules.page(
        project=parameters.project,
        namespace=parameters.namespace,
        state=State(parameters.state) if parameters.state is not None else None,
        due_within_ms=round(1000 * parameters.due_within) if parameters.due_within is not None else None,
        limit=parameters.limit,
        cursor=parameters.cursor,
        reach=reach(request),
    )
    now_ms = context.service.context.now_ms()
    schedules = [views.schedule(status, now_ms) for status in page.schedules]
    return c.SchedulesAnswer(schedules=schedules, next_cursor=page.next_cursor, meta=views.meta(context))


async def _ticks(request: web.Request, parameters: c.TicksQuery) -> c.TicksAnswer:
    info, context = request.match_info, context_of(request)
    ticks = await context.service.schedules.ticks(
        info["project"], info["job"], parameters.limit, parameters.next, reach(request)
    )
    now_ms = context.service.context.now_ms()
    return c.TicksAnswer(
        schedule=views.schedule(ticks.status, now_ms) if ticks.status is not None else None,
        past=[views.tick(past) for past in ticks.past],
        next=[moment(at_ms) for at_ms in ticks.next_ms],
        meta=views.meta(context),
    )


async def _enable(request: web.Request, sent: c.EnableBody) -> s.AppliedView:
    schedules = context_of(request).service.schedules
    return views.applied(await schedules.enable(request.match_info["project"], sent.jobs, caller(request)))


async def _disable(request: web.Request, sent: c.DisableBody) -> s.AppliedView:
    schedules = context_of(request).service.schedules
    project, who = request.match_info["project"], caller(request)
    accepted = await schedules.disable(project, sent.jobs, sent.reason, who, external=sent.external)
    return views.applied(accepted)


async def _rename(request: web.Request, sent: c.RenameBody) -> s.AppliedView:
    info = request.match_info
    schedules = context_of(request).service.schedules
    return views.applied(await schedules.rename(info["project"], info["job"], sent.name, caller(request)))


_P: Final = "/api/v1/projects/{project}"
ROUTES: Final = (
    Route(
        method="GET",
        path="/api/v1/schedules",
        name="listSchedules",
        summary="Schedules with their state, last tick and next tick",
        role=Role.VIEWER,
        scope=Within.FILTERED,
        handler=_list,
        refusals=(404,),
    ),
    Route(
        method="GET",
        path=f"{_P}/jobs/{{job}}/ticks",
        name="listTicks",
        summary="The newest ticks of a job with their runs, or why they have none, and the next ticks",
        role=Role.VIEWER,
        scope=Within.JOB,
        handler=_ticks,
        refusals=(404,),
    ),
    Route(
        method="POST",
        path=f"{_P}/schedules/enable",
        name="enableSchedules",
        summary="Let the schedules of jobs run, all or none",
        role=Role.OPERATOR,
        scope=Within.JOBS,
        handler=_enable,
        refusals=(404, 409, 422),
    ),
    Route(
        method="POST",
        path=f"{_P}/schedules/disable",
        name="disableSchedules",
        summary="Stop the schedules of jobs, all or none; their runs go on",
        role=Role.OPERATOR,
        scope=Within.JOBS,
        handler=_disable,
        refusals=(404, 409, 422),
    ),
    Route(
        method="POST",
        path=f"{_P}/jobs/{{job}}/rename",
        name="renameJob",
        summary="Give a job another name, with which its schedule continues",
        role=Role.USER,
        scope=Within.JOB,
        handler=_rename,
        refusals=(404, 409, 422),
    ),
)
