"""Routes for the states of jobs, the overview, and the runs of a job as a grid."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api import views
from agent.api.schemas import board_schema as b
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Route, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import Run
from agent.service.board.job_board import JobRow, RecentRun
from agent.service.board.job_search import JobFilter
from agent.service.board.overview import FailedJob, Step
from agent.service.board.troubles import Trouble
from agent.util.timestamps import moment


async def _list(request: web.Request, sent: b.JobStatesQuery) -> b.JobStatesAnswer:
    context = context_of(request)
    wanted = JobFilter(
        sent.project, sent.namespace, sent.job, sent.q, sent.label, sent.state, sent.recently_failed, reach(request)
    )
    page = await context.service.job_search.find(wanted, sent.sort, sent.limit, sent.cursor)
    now_ms = context.service.context.now_ms()
    return b.JobStatesAnswer(
        jobs=[_job(row, dict(page.labels[row.project, row.name]), now_ms) for row in page.rows],
        counts={state.value: count for state, count in page.counts.items()},
        recently_failed=page.recently_failed,
        namespaces=page.namespaces,
        next_cursor=page.next_cursor,
        meta=views.meta(context),
    )


def _job(row: JobRow, labels: dict[str, str], now_ms: int) -> b.JobStateView:
    return b.JobStateView(
        project=row.project,
        namespace=row.job.namespace,
        name=row.name,
        description=row.job.description,
        owner=row.job.owner,
        task=row.job.task,
        labels=labels,
        state=row.state,
        schedule=views.schedule(row.schedule, now_ms) if row.schedule is not None else None,
        failures=row.failures,
        open_ticks=row.open_ticks,
        median_seconds=_seconds(row.median_ms),
        runs=[
            b.RecentRunView(
                id=run.id, scheduled_at=moment(run.scheduled_at_ms), state=run.state, seconds=_duration(run, now_ms)
            )
            for run in row.runs
        ],
    )


def _seconds(length_ms: int | None) -> float | None:
    return None if length_ms is None else length_ms / 1000


def _duration(run: RecentRun | Run, now_ms: int) -> float | None:
    if run.started_at_ms is None:
        return None
    return max(0, (run.finished_at_ms or now_ms) - run.started_at_ms) / 1000


async def _overview(request: web.Request, sent: b.OverviewQuery) -> b.OverviewAnswer:
    context = context_of(request)
    newest = context.service.context.replica.applied_index if sent.consistent else sent.min_index
    found = await context.service.overviews.of(sent.project, newest, reach(request))
    return b.OverviewAnswer(
        counts={state.value: count for state, count in found.counts.items()},
        recently_failed=found.recently_failed,
        attention=list(map(_trouble, found.troubles)),
        attention_count=found.trouble_count,
        activity=list(map(_step, found.steps)),
        running=[_active(run, median_ms) for run, median_ms in found.running],
        next=list(map(_next, found.next)),
        failures=list(map(_failed, found.failures)),
        open_ticks=found.open_ticks,
        outdated=found.changes != context.service.overviews.changes,
        meta=views.meta(context),
    )


def _trouble(trouble: Trouble) -> b.TroubleView:
    row = trouble.row
    return b.TroubleView(
        kind=trouble.kind,
        project=row.project,
        namespace=row.job.namespace,
        job=row.name,
        run=trouble.run_id or None,
        instance=trouble.instance,
        why=trouble.why,
        output=trouble.output,
        since=views.maybe(trouble.since_ms),
        until=views.maybe(trouble.until_ms),
        failures=row.failures,
        blocks=list(trouble.blocks),
        open_ticks=row.open_ticks,
    )


def _step(step: Step) -> b.StepView:
    return b.StepView(
        start=moment(step.from_ms), ended=dict(step.ended), unfinished=step.unfinished, scheduled=step.scheduled
    )


def _active(run: Run, median_ms: int | None) -> b.ActiveRunView:
    attempt = next(((one, one.open_attempt) for one in run.instances if one.open_attempt is not None), None)
    instance, current = attempt if attempt is not None else (None, None)
    return b.ActiveRunView(
        id=run.id,
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        scheduled_at=moment(run.scheduled_at_ms),
        started_at=views.maybe(run.started_at_ms),
        median_seconds=_seconds(median_ms),
        instance=instance.plan.name if instance is not None else None,
        attempt=current.number if current is not None else None,
        agent=current.agent if current is not None else None,
    )


def _next(row: JobRow) -> b.NextTickView:
    assert row.schedule is not None
    assert row.schedule.next_ms is not None
    at = moment(row.schedule.next_ms)
    return b.NextTickView(project=row.project, namespace=row.job.namespace, job=row.name, at=at)


def _failed(failed: FailedJob) -> b.FailedJobView:
    run = failed.run
    return b.FailedJobView(
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        run=run.id,
        scheduled_at=moment(run.scheduled_at_ms),
        count=failed.count,
        why=failed.why,
        output=failed.output,
        recovered=failed.recovered,
        dismissed=failed.dismissed,
    )


async def _grid(request: web.Request, sent: b.GridQuery) -> b.GridAnswer:
    info, context = request.match_info, context_of(request)
    grid = await context.service.job_grids.of(
        info["project"],
        info["job"],
        sent.limit,
        sent.around,
        replays=sent.replays,
        items=sent.items,
        rights=caller(request).rights,
    )
    now_ms = context.service.context.now_ms()
    return b.GridAnswer(
        instances=[b.GridRowView(name=name, hook_type=hook_type) for name, hook_type in grid.instances.items()],
        runs=[
            b.GridRunView(
                id=column.run.id,
                scheduled_at=moment(column.run.scheduled_at_ms),
                origin=column.run.origin,
                state=column.state,
                seconds=_duration(column.run, now_ms),
                why=column.why,
                cells=[column.cells.get(name) for name in grid.instances],
                attempts=[column.attempts.get(name, 0) for name in grid.instances],
            )
            for column in grid.columns
        ],
        more=grid.more,
        meta=views.meta(context),
    )


ROUTES: Final = (
    Route(
        method="GET",
        path="/api/v1/overview",
        name="overview",
        summary="What needs attention and why, the activity of the day, and what comes next",
        role=Role.VIEWER,
        scope=Within.FILTERED,
        handler=_overview,
        refusals=(404,),
    ),
    Route(
        method="GET",
        path="/api/v1/jobs",
        name="listJobStates",
        summary="Jobs with their state, schedule and newest runs",
        role=Role.VIEWER,
        scope=Within.FILTERED,
        handler=_list,
        refusals=(404, 422),
    ),
    Route(
        method="GET",
        path="/api/v1/projects/{project}/jobs/{job}/grid",
        name="jobGrid",
        summary="Runs of a job with the states of their instances",
        role=Role.VIEWER,
        scope=Within.JOB,
        handler=_grid,
        refusals=(404, 409),
    ),
)
