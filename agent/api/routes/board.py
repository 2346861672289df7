"""Routes for the states of jobs, the overview, the runs of a job as a grid, and its code."""

from __future__ import annotations

from typing import Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import board_schema as b
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.days.board.job_board import JobRow, JobState, LaterRun, seconds_of
from agent.days.board.job_code import JobCode, code_of
from agent.days.board.job_search import JobFilter, RecentRunView, Traits
from agent.days.board.overview import FailedJob, Step
from agent.days.board.troubles import Trouble
from agent.jobspec.data_windows import DataDays
from agent.runtable.rows.model import Run
from agent.runtable.table import Table
from agent.runtable.views.result_warnings import warnings_of
from agent.service.data_days import JobWindows
from agent.service.hidden_files import reads_all_files
from agent.service.run_labels import Label
from agent.util.timestamps import moment

_WARNINGS_MAX: Final = 3  # per run, because each of a thousand items can have one
_LATER_MAX: Final = 10  # runs of a job
ROUTES: Final = Routes()


@ROUTES.read("/api/v1/overview", "overview", Within.FILTERED)
async def _overview(request: web.Request, sent: b.OverviewQuery) -> b.OverviewAnswer:
    """Get an overview of problems, today's activity and upcoming runs."""
    context = context_of(request)
    newest = context.service.context.replica.applied_index if sent.consistent else sent.min_index
    found = await context.service.overviews.of(sent.project, newest, reach(request), grouped=sent.grouped)
    finder = context.service.data_days
    rows = (*(trouble.row for trouble in found.troubles), *found.next)
    days = await finder.of_jobs(row.key for row in rows)
    failed = [one.run for one in (*found.failures, *found.failures_by_params)]
    data = await finder.of_runs([*(run for run, _usual_s in found.running), *failed])
    outdated = found.changes != context.service.overviews.changes
    labels = await context.service.run_labels.of(failed)
    return b.OverviewAnswer(
        counts={state.value: count for state, count in found.counts.items()},
        recently_failed=found.recently_failed,
        disabled=found.disabled,
        attention=[_trouble(trouble, days) for trouble in found.troubles],
        attention_count=found.trouble_count,
        activity=list(map(_step, found.steps)),
        running=[_active(run, usual_s, data[run.id]) for run, usual_s in found.running],
        next=[_next(row, days) for row in found.next],
        failures=[_failed(one, data[one.run.id], labels[one.run.id]) for one in found.failures],
        failures_by_params=[_failed(one, data[one.run.id], labels[one.run.id]) for one in found.failures_by_params],
        open_ticks=found.open_ticks,
        outdated=outdated,
        families=[
            b.FamilyStateView(
                project=row.project, namespace=row.job.namespace, name=row.title, state=row.state, keys=row.keys
            )
            for row in found.families
            if row.keys
        ],
        meta=msgspec.structs.replace(views.meta(context), outdated=outdated),
    )


def _trouble(trouble: Trouble, days: JobWindows) -> b.TroubleView:
    row = trouble.row
    is_tick = row.failed or row.open_ticks or row.state is not JobState.FAILED  # else its schedule is invalid
    return b.TroubleView(
        kind=trouble.kind,
        project=row.project,
        namespace=row.job.namespace,
        job=row.name,
        run=trouble.run_id or None,
        instance=trouble.instance,
        why=trouble.why,
        why_text=trouble.why_text or trouble.why,
        output=trouble.output,
        exception=trouble.exception,
        since=views.maybe(trouble.since_ms),
        data=days.of(row.key, trouble.since_ms) if is_tick and trouble.since_ms is not None else None,
        until=views.maybe(trouble.until_ms),
        failures=len(row.failed),
        blocks=list(trouble.blocks),
        open_ticks=row.open_ticks,
    )


def _step(step: Step) -> b.StepView:
    return b.StepView(
        start=moment(step.from_ms), ended=dict(step.ended), unfinished=step.unfinished, scheduled=step.scheduled
    )


def _active(run: Run, median_seconds: float | None, data: DataDays | None) -> b.ActiveRunView:
    attempt = next(((one, one.open_attempt) for one in run.instances if one.open_attempt is not None), None)
    instance, current = attempt if attempt is not None else (None, None)
    return b.ActiveRunView(
        id=run.id,
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        scheduled_at=moment(run.scheduled_at_ms),
        data=data,
        started_at=views.maybe(run.started_at_ms),
        median_seconds=median_seconds,
        instance=instance.plan.name if instance is not None else None,
        attempt=current.number if current is not None else None,
        agent=current.agent if current is not None else None,
    )


def _next(row: JobRow, days: JobWindows) -> b.NextTickView:
    at_ms = row.next_ms
    assert at_ms is not None
    is_requested = bool(row.later) and row.later[0].start_at_ms == at_ms
    return b.NextTickView(
        project=row.project,
        namespace=row.job.namespace,
        job=row.title,
        at=moment(at_ms),
        data=None if is_requested else days.of(row.key, at_ms),
        run=row.later[0].id if is_requested else None,
    )


def _failed(failed: FailedJob, data: DataDays | None, label: Label) -> b.FailedJobView:
    run = failed.run
    return b.FailedJobView(
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        run=run.id,
        scheduled_at=moment(run.scheduled_at_ms),
        data=data,
        count=failed.count,
        why=failed.why.released,
        why_text=failed.why.text,
        output=failed.output,
        exception=failed.exception,
        recovered=failed.recovered,
        name=label.name,
        params=label.params,
        params_omitted=list(label.omitted),
        original_names=label.original_names,
        event_file=label.event_file,
        event_key=label.event_key,
        partition_key=label.partition_key,
        dismissed=failed.dismissed,
    )


@ROUTES.read("/api/v1/jobs", "listJobStates", Within.FILTERED, refusals=(422,))
async def _list(request: web.Request, sent: b.JobStatesQuery) -> b.JobStatesAnswer:
    """List jobs with their state, schedule and latest runs."""
    context = context_of(request)
    names = None if sent.names is None else frozenset(sent.names.split(","))
    if sent.job is not None:
        names = frozenset([sent.job] if names is None or sent.job in names else [])
    wanted = JobFilter(
        sent.project,
        sent.namespace,
        names,
        sent.q,
        sent.label,
        sent.state,
        sent.recently_failed,
        reach(request),
        sent.grouped,
        disabled=sent.disabled,
        slow=sent.slow,
    )
    page = await context.service.job_search.find(wanted, sent.sort, sent.limit, sent.cursor)
    now_ms = context.service.context.now_ms()
    table = context.service.context.replica.table
    later = (table.rows.runs.get(run.id) for row in page.rows for run in row.later[:_LATER_MAX])
    labels = await context.service.run_labels.of([run for run in later if run is not None])
    entries = zip(page.rows, page.traits, page.runs, strict=True)
    return b.JobStatesAnswer(
        jobs=[_job(*each, page.windows, labels, table, now_ms) for each in entries],
        disabled=page.disabled,
        slow=page.slow,
        counts={state.value: count for state, count in page.counts.items()},
        recently_failed=page.recently_failed,
        namespaces=page.namespaces,
        next_cursor=page.next_cursor,
        meta=views.meta(context),
    )


def _later_run(run: LaterRun, label: Label) -> b.LaterRunView:
    return b.LaterRunView(
        id=run.id,
        start_at=moment(run.start_at_ms),
        params=label.params,
        params_omitted=list(label.omitted),
        original_names=label.original_names,
    )


def _job(
    row: JobRow,
    traits: Traits,
    runs: list[RecentRunView],
    days: JobWindows,
    labels: dict[str, Label],
    table: Table,
    now_ms: int,
) -> b.JobStateView:
    first_ms = row.lacking_ms
    lacking = (
        None if first_ms is None else b.LackingTickView(scheduled_at=moment(first_ms), data=days.of(row.key, first_ms))
    )
    return b.JobStateView(
        project=row.project,
        namespace=row.job.namespace,
        name=row.title,
        family=row.job.family or None,
        partition=None if row.keys else row.job.partition or None,
        keys=row.keys,
        description=row.job.description,
        owner=row.job.owner,
        task=row.job.task,
        labels=dict(traits.labels),
        on_event=traits.on_event,
        trigger=views.trigger(row.name, row.trigger),
        watcher_of=row.watcher_of or None,
        dag=row.is_dag,
        paused=views.pause(row.pause),
        state=row.state,
        schedule=views.schedule(row.schedule, now_ms, days) if row.schedule is not None else None,
        failures=len(row.failed),
        open_ticks=row.open_ticks,
        stale_ticks=row.stale_ticks,
        first_lacking=lacking,
        median_seconds=row.median_seconds,
        runs=runs,
        last_run=row.last_run_view(now_ms),
        later_runs=[_later_run(run, labels.get(run.id, Label())) for run in row.later[:_LATER_MAX]],
        later_run_count=len(row.later),
        disabled_keys=row.disabled if row.keys else 0,
        held=row.key in table.rows.held_files,
    )


@ROUTES.read("/api/v1/projects/{project}/jobs/{job}/grid", "jobGrid", Within.JOB, refusals=(409,))
async def _grid(request: web.Request, sent: b.GridQuery) -> b.GridAnswer:
    """List a job's runs with their instance states."""
    info = request.match_info
    context = context_of(request)
    grid = await context.service.job_grids.of(
        info["project"],
        info["job"],
        sent.limit,
        sent.around,
        replays=sent.replays,
        items=sent.items,
        rights=caller(request).rights,
    )
    data = await context.service.data_days.of_runs([column.run for column in grid.columns])
    labels = await context.service.run_labels.of([column.run for column in grid.columns])
    now_ms = context.service.context.now_ms()
    return b.GridAnswer(
        instances=[b.GridRowView(name=name, hook_type=hook_type) for name, hook_type in grid.instances.items()],
        runs=[
            b.GridRunView(
                id=column.run.id,
                scheduled_at=moment(column.run.scheduled_at_ms),
                data=data[column.run.id],
                origin=column.run.origin,
                state=column.state,
                seconds=seconds_of(column.run, now_ms),
                why=column.why.released if column.why else "",
                why_text=column.why.text if column.why else "",
                cells=[column.cells.get(name) for name in grid.instances],
                attempts=[column.attempts.get(name, 0) for name in grid.instances],
                warnings=warnings_of(column.run)[:_WARNINGS_MAX],
                name=labels[column.run.id].name,
            )
            for column in grid.columns
        ],
        more=grid.more,
        meta=views.meta(context),
    )


@ROUTES.read("/api/v1/projects/{project}/jobs/{job}/code", "jobCode", Within.JOB, refusals=(410,))
async def _job_code(request: web.Request, sent: b.CodeQuery) -> JobCode:
    """List a job's files and scripts, and read one."""
    service = context_of(request).service
    project = request.match_info["project"]
    catalog = service.catalog
    row = catalog.definition(project, request.match_info["job"])
    blob = await catalog.job_blob(row)
    reads_all = reads_all_files(caller(request).rights, project, row.namespace)
    return await code_of(
        service.context, catalog.archives, blob, catalog.plugins(project), sent.file, reads_all=reads_all
    )


@ROUTES.read("/api/v1/runs/{run}/code", "runCode", Within.RUN, refusals=(409, 410))
async def _run_code(request: web.Request, sent: b.CodeQuery) -> JobCode:
    """List the files and scripts a run was submitted with, and read one."""
    service = context_of(request).service
    run = await service.queries.run(request.match_info["run"])
    if not run.bundle:  # it was imported
        return JobCode([], [], 0, None)
    bundle = await service.queries.bundle(run)
    reads_all = reads_all_files(caller(request).rights, run.project, run.namespace)
    return await code_of(
        service.context, service.catalog.archives, bundle, bundle.plugins, sent.file, reads_all=reads_all
    )
