"""The runs of a job with the states of their instances, as a grid of runs and instances."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from agent.days.problems.survey.run_causes import why_failed_at
from agent.errors import Refusal
from agent.runtable.indexes.listing import key_of
from agent.runtable.rows.model import RUN_FAILED, InstanceKind, Run
from agent.runtable.views.run_progress import Progress, progress_of
from agent.service.auth.reach import Reach
from agent.service.auth.rights import ALL, Rights
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import LIST_MAX, Queries
from agent.store.history.history import RunFilter, encode_cursor
from agent.util.phrases import Sentence

PAGES_MAX: Final = 10  # of runs that are read to find some that no replay has created


@dataclass(frozen=True, slots=True)
class Column:
    """A run. cells, attempts: the state and the number of attempts of its instances."""

    run: Run
    state: str
    why: Sentence | None
    cells: dict[str, str]
    attempts: dict[str, int]


@dataclass(frozen=True, slots=True)
class Grid:
    """The runs, by their ticks. instances: of all these runs, with the type of each hook."""

    instances: dict[str, str | None]
    columns: list[Column]
    more: bool


class JobGrids:
    """The use case."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries

    async def of(
        self,
        project: str,
        job: str,
        limit: int,
        around: str | None,
        *,
        replays: bool,
        items: bool,
        rights: Rights = ALL,
    ) -> Grid:
        """Return the newest runs of a job, or those around one. Raises Refusal("unknown_job", "unknown_run").

        items: whether the items of a `for_each` get rows of their own.
        rights: of the caller; runs keep their namespace when their job moves.
        """
        self._catalog.job(project, job)
        selection = RunFilter(project=project, job=job, within=Reach.of(rights).within(project))
        cursor = await self._after(selection, limit, around, rights) if around is not None else None
        runs: list[Run] = []
        for _ in range(PAGES_MAX):
            page = await self._queries.page(selection, limit, cursor)
            runs += [run for run in page.runs if replays or not run.replay]
            cursor = page.next_cursor
            if cursor is None or len(runs) >= limit:
                break
        more = cursor is not None or len(runs) > limit
        runs = runs[:limit]
        instances: dict[str, str | None] = {}
        for run in runs:  # the newest run has the order of today
            for instance in run.instances:
                kind = instance.plan.kind
                if items or not instance.plan.item_of:
                    instances.setdefault(instance.plan.name, None if kind is InstanceKind.TASK else kind.value)
        runs.sort(key=lambda run: (run.scheduled_at_ms, *key_of(run)))
        return Grid(instances, [self._column(run, items=items) for run in runs], more)

    async def _after(self, selection: RunFilter, limit: int, around: str, rights: Rights) -> str | None:
        """Return the cursor from which the runs around this one follow. None: it is among the newest."""
        run = await self._queries.run(around, rights)
        if (run.project, run.job) != (selection.project, selection.job):
            raise Refusal("unknown_run", f"run {run.id} belongs to job {run.project}/{run.job}", 404)
        since = replace(selection, since_ms=run.created_at_ms)
        page = await self._queries.page(since, LIST_MAX)
        if page.next_cursor is not None:  # far back: it becomes the newest
            return encode_cursor(run.created_at_ms + 1, "")
        skipped = len(page.runs) - limit // 2 - 1
        return encode_cursor(*key_of(page.runs[skipped - 1])) if skipped > 0 else None

    def _column(self, run: Run, *, items: bool) -> Column:
        state = run.state.value if run.final else progress_of(run, self._context.now_ms()).value
        failed = run.final and state in RUN_FAILED
        attempts: dict[str, int] = {}
        for instance in run.instances:
            row = instance.plan.name if items else instance.plan.item_of or instance.plan.name
            attempts[row] = max(attempts.get(row, 0), instance.number)
        asking = {name for one in run.instances if one.asks for name in (one.plan.name, one.plan.item_of)}
        return Column(
            run,
            state,
            why_failed_at(run) if failed else None,
            {
                one.plan.name: (Progress.APPROVAL if one.plan.name in asking else one.state).value
                for one in run.instances
            },
            attempts,
        )
