"""Routes for the states of past ticks: of one job, and as grids of jobs by days."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Final

from aiohttp import web

from agent.api import views
from agent.api.schemas import record_schema as c
from agent.api.server.auth import reach
from agent.api.server.routing import Routes, Within, context_of
from agent.days.board.day_grid import JobFilter
from agent.days.board.replay_grid import ReplayGrid
from agent.jobspec.data_windows import DataDays
from agent.jobspec.timing import time_lists
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.views.run_progress import ASKING, asking_ticks
from agent.service.schedules.recorded_ticks import MEANING, TickRange
from agent.util.pacing import in_slices
from agent.util.timestamps import milliseconds, moment
from agent.util.wording import worded

PAGE: Final = 100  # jobs and days of a replay's grid
ROUTES: Final = Routes()


@ROUTES.read("/api/v1/projects/{project}/jobs/{job}/record", "getTickRecord", Within.JOB, refusals=(409, 422))
async def _record(request: web.Request, parameters: c.RecordQuery) -> c.RecordAnswer:
    """Get a job's past tick states, as ranges, and its schedule history."""
    context = context_of(request)
    project = request.match_info["project"]
    job = request.match_info["job"]
    since_ms, until_ms = (None if at is None else milliseconds(at) for at in (parameters.since, parameters.until))
    await context.service.stale.catch_up()
    ranges, more = context.service.schedules.record(project, job, since_ms, until_ms, parameters.limit)
    rows = context.service.context.replica.table.rows
    record = rows.records[f"{project}/{job}"]
    terms = rows.schedules[f"{project}/{job}"].terms
    ended = [_timetable(period.timetable, period.after, period.until_ms) for period in record.periods]
    days = await context.service.data_days.of_jobs([f"{project}/{job}"])
    asking = asking_ticks(context.service.context.replica.table, project, job)
    return c.RecordAnswer(
        ranges=[
            _range(one, days.of(f"{project}/{job}", one.first_ms, one.last_ms), asking)
            async for one in in_slices(ranges)
        ],
        more=more,
        complete=record.filled,
        timetables=[*ended, _timetable(terms.timetable, terms.after, None)],
        former_names=[c.FormerNameView(name=former.name, until=moment(former.until_ms)) for former in record.names],
        meta=views.meta(context),
    )


def _range(ticks: TickRange, data: DataDays | None, asking_ms: list[int]) -> c.TickRangeView:
    asking = bisect_right(asking_ms, ticks.last_ms) - bisect_left(asking_ms, ticks.first_ms)
    return c.TickRangeView(
        first=moment(ticks.first_ms),
        last=moment(ticks.last_ms),
        count=ticks.count,
        state=ticks.state,
        why=f"{asking} {ASKING}" if asking else worded(MEANING[ticks.state]),
        asking=asking,
        stale=ticks.stale,
        dismissed=ticks.dismissed,
        run=ticks.run_id or None,
        data=data,
    )


def _timetable(timetable: Timetable, after: str, until_ms: int | None) -> c.TimetableView:
    return c.TimetableView(
        interval=time_lists.shown(timetable.interval),
        location=timetable.location,
        start_date=timetable.start_date,
        end_date=timetable.end_date,
        after=after,
        until=views.maybe(until_ms),
    )


@ROUTES.read("/api/v1/days", "listDays", Within.FILTERED, refusals=(409, 422))
async def _days(request: web.Request, asked: c.DaysQuery) -> c.DaysAnswer:
    """List complete, missing and stale data by job and day."""
    context = context_of(request)
    days = context.service.day_grids.days(asked.until, asked.days, asked.zone)
    wanted = JobFilter(
        project=asked.project,
        namespace=asked.namespace,
        search=asked.search,
        names=None if asked.names is None else frozenset(asked.names.split(",")),
        only_problems=asked.only_problems,
        by_data=asked.by == "data",
        grouped=asked.grouped,
        family=asked.family,
        partitions=frozenset(asked.partitions.split(",")) - {""},
        reach=reach(request),
    )
    await context.service.stale.catch_up()
    jobs, next_cursor = await context.service.day_grids.page(days, wanted, asked.limit, asked.cursor)
    return c.DaysAnswer(days=days, jobs=jobs, next_cursor=next_cursor, meta=views.meta(context))


@ROUTES.read("/api/v1/replays/{replay}/days", "listReplayDays", Within.FILTERED, refusals=(409, 422))
async def _replay_days(request: web.Request, asked: c.ReplayDaysQuery) -> ReplayGrid:
    """List the runs in a backfill, repair or replay by job and day."""
    jobs, days = (slice(offset, offset + PAGE) for offset in (asked.job_offset, asked.day_offset))
    grids = context_of(request).service.replay_grids
    return await grids.page(request.match_info["replay"], reach(request), jobs, days, grouped=asked.grouped)
