"""Routes for pipelines and the graph of jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.routes.runs import run_request
from agent.api.schemas import pipeline_schema as p
from agent.api.schemas import schema as s
from agent.api.schemas.run_schema import RetryBody
from agent.api.server import sse
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, context_of
from agent.days.board.family_rows import grouped_rows
from agent.days.board.job_board import URGENCY, Board, JobKey, JobState, RecentRun
from agent.lineage.partitions import family_key
from agent.runtable.rows.model import RUN_FINAL
from agent.service.auth.reach import UNLIMITED
from agent.service.jobs.graph import GraphAnswer, NodeView, grouped_graph
from agent.service.pipelines import AcceptedPipeline, Pipeline, Scope
from agent.util.clock import loop_time
from agent.util.pacing import Steps, paced
from agent.util.timestamps import milliseconds

_P = "/api/v1/pipelines/{pipeline}"
ROUTES: Final = Routes()


async def _view(pipeline: Pipeline, request: web.Request) -> p.PipelineView:
    state = pipeline.state
    runs = await views.runs(context_of(request), pipeline.runs, provisional=True)
    return p.PipelineView(id=pipeline.id, state=state, runs=runs, forgotten=list(pipeline.forgotten))


async def _accepted(done: AcceptedPipeline, request: web.Request) -> p.AcceptedPipelineAnswer:
    view = await _view(done.pipeline, request)
    notes = list(done.notes)
    return p.AcceptedPipelineAnswer(pipeline=view, index=done.index, duplicate=done.duplicate, notes=notes)


async def _answer(pipeline: Pipeline, request: web.Request) -> p.PipelineAnswer:
    return p.PipelineAnswer(pipeline=await _view(pipeline, request), meta=views.meta(context_of(request)))


@ROUTES.operate(
    "/api/v1/projects/{project}/jobs/{job}/pipelines",
    "submitPipeline",
    Within.JOB,
    idempotency_key=True,
    body_optional=True,
    status=202,
    refusals=(409, 413, 422),
)
async def _submit(request: web.Request, sent: p.PipelineBody) -> p.AcceptedPipelineAnswer:
    """Run a job together with its upstream or downstream jobs; supports Idempotency-Key."""
    info = request.match_info
    submission = run_request(request, sent)
    done = await context_of(request).service.pipelines.submit(
        info["project"], info["job"], Scope(sent.scope), submission, caller(request), sent.depth
    )
    return await _accepted(done, request)


@ROUTES.read(_P, "showPipeline", Within.FILTERED, refusals=(409, 504))
async def _show(request: web.Request, _parameters: s.ReadQuery) -> p.PipelineAnswer:
    """Get a pipeline by ID or ID prefix."""
    return await _answer(
        await context_of(request).service.pipelines.show(request.match_info["pipeline"], reach(request)), request
    )


@ROUTES.read(f"{_P}/wait", "waitForPipeline", Within.FILTERED, refusals=(409,))
async def _wait(request: web.Request, parameters: p.PipelineWaitQuery) -> p.PipelineAnswer:
    """Wait for a pipeline to finish, with a timeout.

    Long poll: respond when all runs have ended or the timeout has passed.
    """
    until_s = loop_time() + parameters.timeout
    service = context_of(request).service
    async with request.app[sse.WAITING].place(request):
        while True:
            pipeline = await service.pipelines.show(request.match_info["pipeline"], reach(request))
            left_s = until_s - loop_time()
            if pipeline.state in RUN_FINAL or left_s <= 0 or sse.has_left(request):
                return await _answer(pipeline, request)
            replica = service.context.replica
            ends = [replica.ended(run.id) for run in pipeline.runs if run.id in replica.table.rows.runs]
            if ends:  # else the last one has ended while the others were read
                await asyncio.wait(ends, timeout=min(left_s, sse.HEARTBEAT_S))


@ROUTES.operate(f"{_P}/cancel", "cancelPipeline", Within.FILTERED, body_optional=True, refusals=(409,))
async def _cancel(request: web.Request, sent: p.PipelineCancelBody) -> p.AcceptedPipelineAnswer:
    """Cancel all runs in a pipeline."""
    done = await context_of(request).service.pipelines.cancel(
        request.match_info["pipeline"],
        caller(request).stating(sent.reason, assume_stopped=sent.assume_stopped),
        teardown=sent.teardown,
    )
    return await _accepted(done, request)


@ROUTES.operate(f"{_P}/retry", "retryPipeline", Within.FILTERED, body_optional=True, refusals=(409, 410, 413, 422))
async def _retry(request: web.Request, sent: RetryBody) -> p.AcceptedPipelineAnswer:
    """Retry a pipeline's failed runs and their unsuccessful downstream runs."""
    done = await context_of(request).service.pipelines.retry(
        request.match_info["pipeline"],
        caller(request).stating(sent.reason, assume_stopped=sent.assume_stopped),
        only_failed=sent.only_failed,
    )
    return await _accepted(done, request)


def _job_key(node: str) -> tuple[str, str]:
    project, _, name = node.partition("/")
    return project, name


@ROUTES.read("/api/v1/projects/{project}/graph", "jobGraph", Within.IN_PROJECT)
async def _graph(request: web.Request, parameters: p.GraphQuery) -> GraphAnswer:
    """Get the job dependency graph across projects."""
    service = context_of(request).service
    graph = await service.graph.of(
        request.match_info["project"],
        parameters.job,
        upstream=parameters.upstream,
        downstream=parameters.downstream,
        depth=parameters.depth,
        reach=reach(request),
    )
    board = await service.board.read()
    then = None
    if parameters.at is not None:
        keys = [key for node in graph.nodes if (key := _job_key(node.id)) in board]
        then = await service.board.at(keys, milliseconds(parameters.at))
    table = service.context.replica.table
    if parameters.grouped and table.rows.families:
        graph = await paced(grouped_graph(graph))
        board = {(row.project, row.title): row for row in grouped_rows(table, board, None, UNLIMITED)}
        if then is not None:
            by_urgency = sorted(then, key=lambda key: URGENCY[JobState(then[key].state)], reverse=True)
            then |= {family_key(table, key): then[key] for key in by_urgency}
    return msgspec.structs.replace(graph, nodes=await paced(_with_states(graph.nodes, board, then)))


def _with_states(nodes: list[NodeView], board: Board, then: Mapping[JobKey, RecentRun] | None) -> Steps[list[NodeView]]:
    """Return the nodes with their jobs' states and newest runs. then: those runs at an earlier time."""
    found = []
    for node in nodes:
        key = _job_key(node.id)
        row = board.get(key)
        if row is not None:
            state = row.state.value
            newest = row.newest_id
            latest = row.runs[-1].id if row.runs else None
            if then is not None:
                run = then.get(key)
                state, newest, latest = (
                    (JobState.NONE.value, None, None) if run is None else (run.state, run.id, run.id)
                )
            if node.owner is not msgspec.UNSET:
                newest = latest = None
            node = msgspec.structs.replace(
                node,
                namespace=row.job.namespace,
                state=state,
                run=newest,
                latest_run=latest,
                keys=row.keys if then is None else None,
            )
        found.append(node)
        yield
    return found
