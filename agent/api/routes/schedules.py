"""Routes for schedules."""

from __future__ import annotations

from datetime import date
from typing import Any, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schedule_schema as c
from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.jobspec.cron_entries import params_at
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.ticks.tick_data import last_run
from agent.runtable.ticks.tick_record import state_of
from agent.service.data_days import JobWindows
from agent.service.schedules.status import State
from agent.util.pacing import in_slices
from agent.util.timestamps import milliseconds, moment

_P: Final = "/api/v1/projects/{project}"
_WITH_NAMES: Final[dict[str, Any]] = {"refusals": (409, 422), "body_bytes_max": 8 * 1024 * 1024}
ROUTES: Final = Routes()


@ROUTES.read("/api/v1/schedules", "listSchedules", Within.FILTERED)
async def _list(request: web.Request, parameters: c.SchedulesQuery) -> c.SchedulesAnswer:
    """List schedules with their state, last tick and next tick."""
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
    days = await context.service.data_days.of_jobs(f"{status.project}/{status.name}" for status in page.schedules)
    schedules = [views.schedule(status, now_ms, days) async for status in in_slices(page.schedules)]
    return c.SchedulesAnswer(schedules=schedules, next_cursor=page.next_cursor, meta=views.meta(context))


@ROUTES.read(f"{_P}/jobs/{{job}}/ticks", "listTicks", Within.JOB)
async def _ticks(request: web.Request, parameters: c.TicksQuery) -> c.TicksAnswer:
    """List a job's upcoming and recent ticks, with each run or the reason it is missing."""
    info = request.match_info
    context = context_of(request)
    ticks = await context.service.schedules.ticks(
        info["project"], info["job"], parameters.limit, parameters.next, reach(request)
    )
    now_ms = context.service.context.now_ms()
    key = f"{info['project']}/{info['job']}"
    days = await context.service.data_days.of_jobs([key])
    job = days.known[key].bundle.job if key in days.known else None
    return c.TicksAnswer(
        schedule=views.schedule(ticks.status, now_ms, days) if ticks.status is not None else None,
        past=[
            msgspec.structs.replace(past, data=days.of(key, milliseconds(past.first), milliseconds(past.last)))
            async for past in in_slices(map(views.tick, ticks.past))
        ],
        next=[moment(at_ms) for at_ms in ticks.next_ms],
        meta=views.meta(context),
        next_data=[days.of(key, at_ms) async for at_ms in in_slices(ticks.next_ms)],
        next_params=params_at(job, map(moment, ticks.next_ms)) if job and job.schedule.entries else [],
        of_day=await _of_day(request, days, parameters.day) if parameters.day is not None else [],
        on_demand_at=days.on_demand_time(key, parameters.day) if parameters.day is not None else None,
    )


async def _of_day(request: web.Request, days: JobWindows, day: date) -> list[c.DayTickView]:
    service = context_of(request).service
    project = request.match_info["project"]
    job = request.match_info["job"]
    key = f"{project}/{job}"
    table = service.context.replica.table
    now_ms = service.context.now_ms()
    found = []
    async for tick_ms in in_slices(days.ticks_of_day(key, day)):
        run_id = last_run(table, project, job, tick_ms)[0]
        view = c.DayTickView(
            scheduled_at=moment(tick_ms),
            data=days.of(key, tick_ms),
            due=tick_ms <= now_ms,
            run=run_id if run_id and await service.queries.may_read(run_id, caller(request).rights) else None,
            state=state_of(table, project, job, tick_ms),
        )
        found.append(view)
    return found


@ROUTES.operate(f"{_P}/schedules/enable", "enableSchedules", Within.JOBS, **_WITH_NAMES)
async def _enable(request: web.Request, sent: c.EnableBody) -> s.AppliedView:
    """Enable schedules atomically."""
    schedules = context_of(request).service.schedules
    accepted = await schedules.enable(
        request.match_info["project"],
        sent.jobs,
        caller(request),
        skip_paused=sent.skip_paused,
        ignore_capture=sent.ignore_capture,
        every=sent.all or sent.reason is not None,
        reason=sent.reason,
    )
    return views.applied(accepted)


@ROUTES.operate(f"{_P}/schedules/disable", "disableSchedules", Within.JOBS, **_WITH_NAMES)
async def _disable(request: web.Request, sent: c.DisableBody) -> s.AppliedView:
    """Disable schedules atomically; existing runs continue."""
    schedules = context_of(request).service.schedules
    project = request.match_info["project"]
    who = caller(request)
    accepted = await schedules.disable(
        project, sent.jobs, sent.reason, who, external=sent.external, every=sent.all, cancel_queued=sent.cancel_queued
    )
    return views.applied(accepted)


@ROUTES.add("POST", f"{_P}/jobs/{{job}}/rename", "renameJob", Role.USER, Within.JOB, refusals=(409, 422))
async def _rename(request: web.Request, sent: c.RenameBody) -> s.AppliedView:
    """Rename a job, preserving its schedule."""
    info = request.match_info
    schedules = context_of(request).service.schedules
    return views.applied(await schedules.rename(info["project"], info["job"], sent.name, caller(request)))
