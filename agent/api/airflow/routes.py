"""The routes below /airflow/PROJECT. One handler serves both versions. They are not in prime's OpenAPI document."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from aiohttp import web

from agent.api.airflow import asset_routes, inputs, selection, views
from agent.api.airflow.selection import Item, among, in_period, in_utc, like, passing
from agent.api.routes.runs import LISTS
from agent.api.server import auth
from agent.api.server.auth import AIRFLOW, caller, reach
from agent.api.server.routing import Route, Within, context_of
from agent.errors import Refusal
from agent.jobspec.timing.window import Interval
from agent.runtable.rows.audit import Action
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import Instance, Run
from agent.service.context import not_found
from agent.service.dags.dag_runs import LISTED_MAX, DagRun, Trigger
from agent.service.dags.dags import Dag
from agent.service.dags.task_instances import task_instances
from agent.util.pacing import in_slices
from agent.util.timestamps import moment

RELEASES: Final = {1: "2.11.2", 2: "3.3.2"}  # of Airflow, whose API each version follows
PAUSED: Final = "paused through Airflow's API"
_OF_TIMES: Final = ("logical_date", "execution_date", "run_after", "start_date", "end_date", "duration", "state")
_OF_INTERVALS: Final = ("data_interval_start", "data_interval_end")
_OF_RUNS: Final = (*_OF_TIMES, *_OF_INTERVALS, "dag_id", "dag_run_id", "run_id", "run_type", "queued_at")
_OF_TASKS: Final = (*_OF_TIMES, "task_id", "map_index", "try_number")
_OF_DAGS: Final = ("dag_id", "dag_display_name", "is_paused", "last_parsed_time")


def _version(request: web.Request) -> int:
    return 1 if request.path.split("/")[3:5] == ["api", "v1"] else 2


async def _dag(request: web.Request) -> Dag:
    return await context_of(request).service.dags.get(request.match_info["project"], request.match_info["job"])


# -- DAGs -------------------------------------------------------------------------------------------------------------


def _dag_view(request: web.Request, dag: Dag) -> Item:
    return views.dag(dag, is_paused=context_of(request).service.schedules.is_paused(dag.project, dag.name))


async def _whole_dag(request: web.Request, dag: Dag, fields: tuple[str, ...] = ()) -> Item:
    service = context_of(request).service
    status = service.schedules.status(dag.project, dag.name)
    tick_ms = status and (status.due_ms or status.next_ms)
    dates = await service.dag_runs.next_dates(dag, tick_ms) if tick_ms else None
    return views.as_sent(_dag_view(request, dag) | views.next_run(dates), _version(request), fields)


async def _list_dags(request: web.Request, asked: inputs.DagsQuery) -> Item:
    async with request.app[LISTS].place(caller(request).principal):
        found = await context_of(request).service.dags.all(request.match_info["project"], reach(request))
    dags = {dag.id: dag for dag in found}
    has_tags = all if asked.tags_match_mode == "all" else any
    items = await passing(
        (_dag_view(request, dags[dag_id]) for dag_id in sorted(dags)),
        among("is_paused", [asked.paused.lower() == "true"] if asked.paused else ()),
        among("owners", [[owner] for owner in asked.owners]),
        like("dag_id", asked.dag_id_pattern),
        lambda item: not asked.tags or has_tags(tag in dags[item["dag_id"]].tags for tag in asked.tags),
    )
    page = selection.page(items, asked, _version(request), _OF_DAGS)
    shown = [await _whole_dag(request, dags[item["dag_id"]], asked.fields) async for item in in_slices(page)]
    return {"dags": shown, "total_entries": len(items)}


async def _show_dag(request: web.Request, asked: inputs.OneQuery) -> Item:
    return await _whole_dag(request, await _dag(request), asked.fields)


async def _pause(request: web.Request, sent: inputs.PauseBody) -> Item:
    dag = await _dag(request)
    schedules = context_of(request).service.schedules
    if not sent.is_paused:
        await schedules.enable(dag.project, [dag.name], caller(request))
    elif not schedules.is_paused(dag.project, dag.name):  # else it keeps its reason
        await schedules.disable(dag.project, [dag.name], PAUSED, caller(request))
    return await _whole_dag(request, dag)


# -- runs -------------------------------------------------------------------------------------------------------------


async def _whole_run(request: web.Request, item: Item, fields: tuple[str, ...] = ()) -> Item:
    queries = context_of(request).service.queries
    run = await queries.run(item["prime_run_id"])
    params, *_others = await queries.inputs(run)
    notes = (entry.parse().argument for entry in run.audit[:1] if entry.parse().action == Action.RUN)
    more = {"conf": (params or {}).get("conf") or {}, "note": next(notes, None)}
    return views.as_sent({**item, **more, "triggering_user_name": run.requested_by}, _version(request), fields)


async def _trigger(request: web.Request, sent: inputs.TriggerBody) -> Item:
    dag = await _dag(request)
    start = sent.data_interval_start
    end = sent.data_interval_end
    if sent.logical_date and sent.execution_date not in (None, sent.logical_date):
        raise Refusal("invalid", "logical_date and execution_date differ; send only one of them", 400)
    is_reversed = start is not None and end is not None and start > end
    if is_reversed or (start is None) != (end is None):
        raise Refusal("invalid", "expected data_interval_start <= data_interval_end, or neither field", 400)
    asked = Trigger(
        run_id=sent.dag_run_id,
        logical_date=sent.logical_date or sent.execution_date,
        run_after=sent.run_after and in_utc(sent.run_after),
        interval=Interval(in_utc(start), in_utc(end)) if start and end else None,
        conf=sent.conf or {},
        note=sent.note or "",
        partition_key=sent.partition_key,
        needs_date=_version(request) == 1,
    )
    run = await context_of(request).service.dag_runs.trigger(dag, asked, caller(request))
    return await _whole_run(request, views.dag_run(dag, run, _version(request)))


async def _list_runs(request: web.Request, asked: inputs.DagRunsQuery) -> Item:
    dag = await _dag(request)
    version = _version(request)
    bounds = list(selection.bounds(asked))
    first = max((at for key, how, at in bounds if key == "logical_date" and how.startswith("g")), default=None)
    last = min((at for key, how, at in bounds if key == "logical_date" and how.startswith("l")), default=None)
    async with request.app[LISTS].place(caller(request).principal):
        runs, is_all = await context_of(request).service.dag_runs.listed(dag, reach(request), first, last)
    since = (at for _key, how, at in bounds if how.startswith("g"))
    if bounds and not is_all and max(since, default=moment(0)) < moment(runs[-1].summary.created_at_ms):
        text = f"a list is limited to {LISTED_MAX} runs, and this period may have older ones; filter by logical date"
        raise Refusal("too_many_runs", text, 400)
    types = [*asked.run_type, *(["dataset_triggered"] if "asset_triggered" in asked.run_type else [])]
    items = await passing(
        (views.dag_run(dag, run, version) for run in reversed(runs)),
        in_period(asked, version, moment(context_of(request).service.context.now_ms())),
        among("state", asked.state),
        among("run_type", types),
        like("dag_run_id", asked.run_id_pattern),
    )
    page = selection.page(items, asked, version, _OF_RUNS)
    return {"dag_runs": [await _whole_run(request, item, asked.fields) for item in page], "total_entries": len(items)}


async def _find_run(request: web.Request, dag: Dag) -> DagRun:
    run_id = request.match_info["dag_run"]
    async with request.app[LISTS].place(caller(request).principal):
        run = await context_of(request).service.dag_runs.find(dag, run_id, reach(request))
    if run is None:
        raise not_found("unknown_dag_run", f"run of DAG {dag.id} with ID", run_id, ())
    return run


async def _show_run(request: web.Request, asked: inputs.OneQuery) -> Item:
    dag = await _dag(request)
    item = views.dag_run(dag, await _find_run(request, dag), _version(request))
    return await _whole_run(request, item, asked.fields)


async def _list_task_instances(request: web.Request, asked: inputs.TaskInstancesQuery) -> Item:
    dag = await _dag(request)
    version = _version(request)
    queries = context_of(request).service.queries
    found = await _find_run(request, dag)
    run = await queries.run(found.summary.run_id)
    tasks = list(task_instances(run, (await queries.bundle(run)).job)) if run.bundle else []
    earlier: dict[str, Run | None] = {}
    every = [
        views.task_instance(dag, found, task, await _worked(request, task.instance, earlier), version)
        async for task in in_slices(sorted(tasks, key=lambda task: task.map_index))
    ]
    items = await passing(
        every,
        in_period(asked, version, moment(context_of(request).service.context.now_ms())),
        among("state", [None if state == "none" else state for state in asked.state]),
        *(among(key, getattr(asked, key)) for key in ("task_id", "map_index", "pool")),
    )
    shown = [views.as_sent(item, version, asked.fields) for item in selection.page(items, asked, version, _OF_TASKS)]
    return {"task_instances": shown, "total_entries": len(items)}


async def _worked(request: web.Request, instance: Instance, earlier: dict[str, Run | None]) -> Instance:
    """Return the instance that has the attempts, if a repair has kept its result. earlier: the runs read so far."""
    if instance.kept is None:
        return instance
    run_id = instance.kept.run_id
    queries = context_of(request).service.queries
    if run_id not in earlier:
        earlier[run_id] = await queries.run(run_id) if await queries.may_read(run_id, caller(request).rights) else None
    run = earlier[run_id]
    return (run and run.instance(instance.plan.name)) or instance


# -- without a token: they show nothing of a project ------------------------------------------------------------------


async def _login(request: web.Request, sent: inputs.LoginBody) -> Item:
    await auth.check_password(request, sent.password)
    return {"access_token": sent.password}


async def _show_version(request: web.Request) -> Item:
    return {"version": RELEASES[_version(request)], "git_version": f"prime {context_of(request).version}"}


async def _health(request: web.Request) -> Item:
    context = context_of(request)
    is_ready = context.not_ready() is None
    status = {"status": "healthy" if is_ready else "unhealthy"}
    beat = moment(context.service.context.now_ms()).isoformat() if is_ready else None
    parts = {name: {**status, f"latest_{name}_heartbeat": beat} for name in ("scheduler", "triggerer", "dag_processor")}
    return {"metadatabase": status, **parts}


_ROOT: Final = f"{AIRFLOW}{{project}}"
_DAGS: Final = Route(
    method="GET",
    path="/dags",
    name="listDags",
    summary="List a project's DAGs",
    role=Role.VIEWER,
    scope=Within.IN_PROJECT,
    handler=_list_dags,
)
_PUBLIC: Final = replace(_DAGS, role=None, scope=Within.PUBLIC)


def _of_version(version: int) -> tuple[Route, ...]:
    api = f"{_ROOT}/api/v{version}"
    dag = replace(_DAGS, path=f"{api}/dags/{{job}}", scope=Within.JOB)
    runs = replace(dag, path=f"{dag.path}/dagRuns")
    run = f"{runs.path}/{{dag_run}}"
    health = f"{api}/health" if version == 1 else f"{api}/monitor/health"
    pause = replace(dag, method="PATCH", role=Role.OPERATOR, query_of_write=inputs.PauseQuery)
    start = replace(runs, method="POST", role=Role.OPERATOR, body_optional=True)
    routes = (
        replace(_DAGS, path=f"{api}/dags"),
        replace(dag, name="showDag", summary="Get a DAG", handler=_show_dag),
        replace(pause, name="pauseDag", summary="Pause or unpause a DAG", handler=_pause),
        replace(start, name="submitDagRun", summary="Start a run", handler=_trigger),
        replace(runs, name="listDagRuns", summary="List a DAG's runs", handler=_list_runs),
        replace(dag, path=run, name="showDagRun", summary="Get a run by its Airflow ID", handler=_show_run),
        replace(
            dag,
            path=f"{run}/taskInstances",
            name="listTasks",
            summary="List a run's tasks",
            handler=_list_task_instances,
        ),
        replace(
            _PUBLIC, path=f"{api}/version", name="airflowVersion", summary="Get the version", handler=_show_version
        ),
        replace(_PUBLIC, path=health, name="airflowHealth", summary="Check agent readiness", handler=_health),
    )
    return tuple(replace(route, name=f"{route.name}V{version}") for route in routes)


ROUTES: Final = (
    *_of_version(1),
    *_of_version(2),
    *asset_routes.ROUTES,
    replace(_PUBLIC, path=f"{_ROOT}/health", name="airflowHealth", summary="Check agent readiness", handler=_health),
    Route(
        method="POST",
        path=f"{_ROOT}/auth/token",
        name="airflowLogin",
        summary="Validate a token sent as a password, and return it",
        role=None,
        scope=Within.PUBLIC,
        handler=_login,
        status=201,
        headers={"Cache-Control": "no-store"},
    ),
)
