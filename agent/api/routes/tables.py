"""Routes for tables: how complete they are, and their lineage."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import reach
from agent.api.server.routing import Routes, Within, context_of
from agent.days.tables.model_graph import JobModelsView
from agent.days.tables.table_search import TableFilter
from agent.days.tables.views import TableDetails, TableSqlView, TableView

ROUTES: Final = Routes()


class TablesQuery(s.ReadQuery, frozen=True):
    """Which tables to list.

    - `project`, `namespace`: those that a job of these writes or reads.
    - `search`: words, each of which is in the name or names a column. A word that is in no table's name also finds
      parts of columns' names.
    - `only_problems`: only open and stale tables.
    - `kind`: only the dbt models that are materialized so, such as `incremental`.
    - `by`: the order. With `job` it is that of their first writers, and tables without a writer come last.
    - `cursor`: the `next_cursor` of the previous page.
    """

    project: s.Name | None = None
    namespace: s.Name | None = None
    search: Annotated[str, msgspec.Meta(max_length=200)] = ""
    only_problems: bool = False
    kind: Annotated[str, msgspec.Meta(max_length=200)] = ""
    by: Literal["name", "job"] = "name"
    limit: Annotated[int, msgspec.Meta(ge=1, le=500)] = 100
    cursor: str = ""


class TablesAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """A page of tables. `next_cursor` is null on the last one."""

    tables: list[TableView]
    next_cursor: str | None
    meta: s.MetaView


class TableQuery(s.ReadQuery, frozen=True, kw_only=True):
    """One table. A `name` without `://` is that of a table of `project`, or else of the one database that has it."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=2000)]
    project: s.Name | None = None


class TableDetailsQuery(TableQuery, frozen=True, kw_only=True):
    """One table, by its whole or its short name. `lineage`: with all tables above and below it."""

    lineage: bool = False


class TableSqlQuery(TableQuery, frozen=True, kw_only=True):
    """The model of a table, by the table's whole or short name. `test`: one of its tests instead, by id or name."""

    test: Annotated[str, msgspec.Meta(max_length=2000)] = ""


class TableAnswer(TableDetails, frozen=True, kw_only=True):
    __doc__ = TableDetails.__doc__

    meta: s.MetaView


class RunSqlQuery(s.ReadQuery, frozen=True, kw_only=True):
    """A dbt model or test of a run, by an id such as `model.shop.orders`."""

    node: Annotated[str, msgspec.Meta(min_length=1, max_length=2000)]


class ModelGraphQuery(s.ReadQuery, frozen=True, kw_only=True):
    """The dbt jobs of a project. `folded`, `unfolded`: names of jobs, with commas. Others fold above 40 models."""

    project: s.Name
    folded: Annotated[str, msgspec.Meta(max_length=4000)] = ""
    unfolded: Annotated[str, msgspec.Meta(max_length=4000)] = ""


class ModelGraphAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The dbt jobs of a project, with at most 400 models in all."""

    jobs: list[JobModelsView]
    meta: s.MetaView


@ROUTES.read("/api/v1/tables", "listTables", Within.FILTERED, refusals=(409,))
async def _list(request: web.Request, sent: TablesQuery) -> TablesAnswer:
    """List the tables that jobs write and read, and how complete each is."""
    context = context_of(request)
    wanted = TableFilter(
        project=sent.project,
        namespace=sent.namespace,
        search=sent.search,
        only_problems=sent.only_problems,
        kind=sent.kind,
        by_job=sent.by == "job",
        reach=reach(request),
    )
    await context.service.stale.catch_up()
    tables, next_cursor = await context.service.tables.page(wanted, sent.limit, sent.cursor)
    return TablesAnswer(tables=tables, next_cursor=next_cursor, meta=views.meta(context))


@ROUTES.read("/api/v1/table", "showTable", Within.FILTERED, refusals=(409,))
async def _show(request: web.Request, sent: TableDetailsQuery) -> TableAnswer:
    """Get a table's lineage and latest ticks."""
    context = context_of(request)
    await context.service.stale.catch_up()
    found = await context.service.tables.one(sent.name, sent.project, reach(request), with_lineage=sent.lineage)
    return TableAnswer(**msgspec.structs.asdict(found), meta=views.meta(context))


@ROUTES.read("/api/v1/table/sql", "showTableSql", Within.FILTERED, refusals=(409,))
async def _sql(request: web.Request, sent: TableSqlQuery) -> TableSqlView:
    """Get the latest compiled SQL for a table's dbt model or test."""
    return await context_of(request).service.tables.sql(sent.name, sent.project, sent.test, reach(request))


@ROUTES.read("/api/v1/runs/{run}/sql", "showRunSql", Within.RUN)
async def _run_sql(request: web.Request, sent: RunSqlQuery) -> TableSqlView:
    """Get a run's compiled SQL for a dbt model or failed test."""
    return await context_of(request).service.tables.sql_of_run(request.match_info["run"], sent.node)


@ROUTES.read("/api/v1/model-graph", "showModelGraph", Within.FILTERED, refusals=(409,))
async def _model_graph(request: web.Request, sent: ModelGraphQuery) -> ModelGraphAnswer:
    """Get a project's dbt model graph, with states."""
    context = context_of(request)
    await context.service.stale.catch_up()
    folded = sent.folded.split(",")
    unfolded = sent.unfolded.split(",")
    jobs = await context.service.tables.model_graph(sent.project, folded, unfolded, reach(request))
    return ModelGraphAnswer(jobs=jobs, meta=views.meta(context))
