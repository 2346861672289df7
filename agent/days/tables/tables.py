"""The use case: the list of tables, one table with its lineage, and the age of their data (docs/tables.md)."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter
from typing import Final

from msgspec.structs import asdict, replace

from agent.days.gaps.readers import GapReaders
from agent.days.problems.problems import Problems
from agent.days.problems.survey.survey import Census
from agent.days.tables import views as v
from agent.days.tables.columns import Columns, Facts
from agent.days.tables.index import Entry, place_of
from agent.days.tables.last_ticks import last_ticks
from agent.days.tables.lineage import Lineage, Link
from agent.days.tables.look import Look
from agent.days.tables.model_graph import JobModelsView, model_graph
from agent.days.tables.model_history import History
from agent.days.tables.progress import LACKING, TableState, state_of
from agent.days.tables.shared import Shared
from agent.days.tables.table_ages import TableEnds, table_ends
from agent.days.tables.table_search import TableFilter, TableSearch, table_named
from agent.days.tables.table_summaries import summaries, written_by_last_runs
from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import Model, Node
from agent.lineage.job_keys import job_of
from agent.runtable.indexes import families
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context, not_found
from agent.service.job_groups import by_family, job_groups
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices
from prime._dbt_contract import COLUMNS_MAX

LINKS_MAX: Final = 200  # P12: neighbours of a table that have their state
WRITERS_MAX: Final = 10  # P12: of one table, whose ticks are shown
_URGENCY: Final = {state: place for place, state in enumerate(TableState)}


class Tables:
    """The use case. Its methods raise Refusal unless the cluster keeps tick records."""

    def __init__(self, context: Context, catalog: Catalog, problems: Problems, shared: Shared) -> None:
        self._context = context
        self._catalog = catalog
        self._problems = problems
        self._shared = shared
        self._gaps = GapReaders(catalog, problems.gaps)
        self._ends = TableEnds({}, left_out=0)
        self._census_of_ends: Census | None = None

    async def page(self, wanted: TableFilter, limit: int, cursor: str = "") -> tuple[list[v.TableView], str | None]:
        """Return a page of tables, and the cursor of the next one. Raises Refusal as `require_namespace` does."""
        wanted.reach.require_namespace(self._context.replica.table, wanted.project, wanted.namespace)
        look = await self._look(wanted.reach)
        matched_columns, next_cursor = await TableSearch(look, wanted).page(limit, cursor)
        return await summaries(look, self._gaps, matched_columns), next_cursor

    async def sql(self, name: str, project: str | None, test: str, reach: Reach = UNLIMITED) -> v.TableSqlView:
        """Return the compiled SQL of a table's model, or that of one of its tests, by its id or its name.

        Raises Refusal("no_sql", "unknown_test"), and as `one`.
        """
        reach.require_project(self._context.replica.table, project)
        look = await self._look(reach)
        entry = await table_named(look, name, project)
        builder = await look.builder(entry)
        if builder is None:
            raise Refusal("no_sql", f"{entry.name} is not a model in any dbt job that you can read", 404)
        listing = await look.listing(builder.path)
        if not test:
            return await builder.history.sql(listing.of[entry.identity])
        tests = listing.tests.get(entry.identity, [])
        chosen = [node for node in tests if _is_called(node, test)]
        if not chosen:
            raise not_found("unknown_test", "test", test, [node.id for node in tests])
        return await builder.history.sql(chosen)

    async def sql_of_run(self, run_id: str, node_id: str) -> v.TableSqlView:
        """Return the compiled SQL of a dbt model or test in one run. Raises Refusal("unknown_run", "no_sql")."""
        run = await self._shared.queries.run(run_id)
        try:
            listing = await self._shared.listings.of_run(run)
        except ValueError as error:
            raise Refusal("no_sql", f'{error}; only a dbt job with MODELS: "true" stores its SQL', 404) from error
        nodes: list[Model | Node] = [*listing.graph.models, *listing.graph.all_tests]
        chosen = [node for node in nodes if node.id == node_id]
        if not chosen:
            raise Refusal("no_sql", f"run {run.id} has no model or test with ID {node_id!r}", 404)
        history = History(listing, [run], self._shared.outcomes, self._shared.reports)
        return await history.sql(chosen)

    async def model_graph(
        self, project: str, folded: Collection[str], unfolded: Sequence[str], reach: Reach = UNLIMITED
    ) -> list[JobModelsView]:
        """Return the dbt jobs of a project with their models. Raises Refusal("unknown_project")."""
        reach.require_project(self._context.replica.table, project)
        look = await self._look(reach)
        return await model_graph(look, project, folded, unfolded)

    async def one(
        self, name: str, project: str | None, reach: Reach = UNLIMITED, *, with_lineage: bool = False
    ) -> v.TableDetails:
        """Return a table by its whole or its short name. Raises Refusal("unknown_table", "ambiguous_table")."""
        reach.require_project(self._context.replica.table, project)
        look = await self._look(reach)
        entry = await table_named(look, name, project)
        (summary,) = await summaries(look, self._gaps, {entry: []})
        writers = _representative_writers(look, entry)[:WRITERS_MAX]
        builder = await look.builder(entry)
        model = await builder.history.view(entry.identity, builder.path) if builder else None
        if model is not None and await self._has_old_code(model.job, entry):
            model = replace(model, old_code=True)
        facts = await _facts(look, entry, writers)

        lineage = Lineage(look)
        above = await lineage.above(entry)
        below = await lineage.below(entry)
        links_below = await _most_urgent_links(look, below)
        causes = _causes(look, entry)
        jobs_below = [link.job for link in links_below]
        jobs = [*entry.writers, *causes[:LINKS_MAX], *summary.readers[:LINKS_MAX], *jobs_below]
        return v.TableDetails(
            **asdict(summary),
            upstream=_table_names(above),
            downstream=_table_names(below),
            above=await _most_urgent_links(look, above),
            below=links_below,
            jobs=await self._job_views(look, jobs),
            ticks=await self._ticks(look, entry, writers),
            model=model,
            causes=causes[:LINKS_MAX],
            grouped_causes=job_groups(look.finder.table, causes),
            description=facts.declared.text,
            columns=facts.columns[:COLUMNS_MAX],
            columns_cut=len(facts.names) > COLUMNS_MAX,
            lineage=await lineage.whole(entry) if with_lineage else None,
        )

    async def ages(self, census: Census) -> tuple[dict[str, float], int]:
        """Return the seconds since the end of each table's complete data, and how many tables the limit leaves out.

        The ends are found once for each census, which is the list of all missing and stale ticks.
        """
        if census is not self._census_of_ends:
            index = await self._shared.index()
            self._ends = await table_ends(Look(self._shared, index, census.finder, UNLIMITED))
            self._census_of_ends = census
        return self._ends.ages_s(self._context.now_ms()), self._ends.left_out

    async def _has_old_code(self, path: str, entry: Entry) -> bool:
        """Return whether the model of a table in a dbt job keeps old code."""
        standing = await self._shared.ledgers.of_job(job_of(path))
        return standing is not None and entry.identity in standing.old_code

    async def _look(self, reach: Reach) -> Look:
        """Return the present view of a caller."""
        index = await self._shared.index()
        finder = await self._problems.finder(all_needs=False)
        return Look(self._shared, index, finder, reach, with_ledgers=True)

    async def _ticks(self, look: Look, entry: Entry, writers: Iterable[str]) -> list[v.TableTickView]:
        """Return the newest ticks of some writers of a table in one list, the newest first."""
        ticks = []
        for path in writers:
            ticks += await last_ticks(look, self._problems.endings, path, entry)
        return sorted(ticks, key=attrgetter("scheduled_at"), reverse=True)

    async def _job_views(self, look: Look, paths: Iterable[str]) -> list[v.TableJobView]:
        """Return each of some jobs once, with its owner and the state of its own data."""
        rows = look.finder.table.rows
        views = []
        async for path in in_slices(dict.fromkeys(paths)):
            project, name = job_of(path)
            job = self._catalog.defined(project, name)
            view = v.TableJobView(
                job=path,
                namespace=job.namespace if job else "",
                owner=job.owner if job else "",
                state=state_of(
                    [look.progress_of(f"{project}/{one}") for one in families.expanded(rows, project, [name])]
                ),
            )
            views.append(view)
        return views


def _representative_writers(look: Look, entry: Entry) -> list[str]:
    """Return the caller's writers of a table, with only the worst member of each family."""

    def urgency(path: str) -> tuple[int, bool]:
        return _URGENCY[look.progress_of(path).state], look.is_idle_key(path)

    groups = by_family(look.finder.table, look.readable(entry.writers), job_of)
    return [min(members, key=urgency) for members in groups.values()]


def _is_called(test: Node, name: str) -> bool:
    """Return whether a dbt test has an id or a name. The id `test.shop.unique_id.5f3a` has the name `unique_id`."""
    parts = test.id.split(".")
    has_name = len(parts) > 2 and parts[2] == name
    return has_name or test.id == name


async def _facts(look: Look, entry: Entry, writers: Iterable[str]) -> Facts:
    """Return the description and the columns of a table. Unless dbt builds it, the last runs of `writers` have them."""
    columns = Columns(look)
    if await look.builder(entry) is None:
        columns.add_reports(await written_by_last_runs(look, writers))
    return await columns.of(entry)


def _causes(look: Look, entry: Entry) -> list[str]:
    """Return the jobs whose missing or stale ticks count for a table: its writers, and the sources of its builds.

    If the load of 5 March has failed, the table of a build below it lacks that day, and the load is a cause.
    A caller who sees a table may know all its writers, but only the sources within the caller's reach.
    """
    causes = []
    for path, progress in look.progress(entry).items():
        may_be_named = path in entry.writers or look.reach.has_job(look.finder.table, path)
        if progress.state in LACKING and may_be_named:
            causes.append(path)
    return sorted(causes)


def _table_names(links: Iterable[Link]) -> list[str]:
    """Return the names of the tables to which some links lead, each once, sorted."""
    names = {link.table.name for link in links}
    return sorted(names, key=place_of)


async def _most_urgent_links(look: Look, links: Sequence[Link]) -> list[v.TableLinkView]:
    """Return at most 200 of some links with the states of their tables, open and stale ones first."""
    await look.prepare(link.table for link in links)
    views = []
    async for link in in_slices(links):
        state = look.state(link.table)
        views.append(
            v.TableLinkView(table=link.table.name, state=state, job=link.job, blocked=look.is_blocked(link.table))
        )
    return heapq.nsmallest(LINKS_MAX, views, key=lambda view: (_URGENCY[view.state], place_of(view.table)))
