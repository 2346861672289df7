"""What `repair --all` selects beside the missing and stale ticks: all else that `prime problems` lists for its jobs."""

from __future__ import annotations

import sys
from typing import Final

from agent.days.problems.problems import Problems
from agent.days.problems.report.doubt_entries import doubts_in_scope
from agent.days.problems.scopes import Scope
from agent.days.repair.selection.listed_gaps import add_gaps
from agent.days.repair.selection.request import RepairRequest, Selection
from agent.days.tables.outdated_models import OutdatedModels
from agent.lineage.changes import ignores_changes
from agent.lineage.job_keys import job_of, schedule_of
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices
from agent.util.text import listed

_DOUBTFUL: Final = "it wrote far fewer rows than usual"


class ListedWork:
    """Adds the other kinds of problems to the selection of a repair. It asks the finders that the list asks."""

    def __init__(self, catalog: Catalog, problems: Problems, outdated_models: OutdatedModels) -> None:
        self._catalog = catalog
        self._problems = problems
        self._outdated_models = outdated_models

    async def add_to(self, selection: Selection, request: RepairRequest, now_ms: int) -> None:
        """Select what is listed for the selected jobs, within the days of a request. Raises Refusal, BlobError."""
        scope = Scope(keys=frozenset(selection.periods.keys() - selection.excepted), days=request.days)
        await self._add_doubtful_ticks(selection, scope)
        if request.days is not None:  # without days, the plan examines the models of each selected job anyway
            await self._add_dbt_jobs(selection, scope, Reach.of(request.rights))
        await add_gaps(self._catalog, self._problems.gaps, selection, request, now_ms)

    async def _add_doubtful_ticks(self, selection: Selection, scope: Scope) -> None:
        """Select the successes with far fewer rows than usual, unless their job must not repeat a success."""
        census = await self._problems.census(await self._problems.newest_index())
        table = census.finder.table
        not_repeated = set()
        async for path, doubt in in_slices(await doubts_in_scope(census, scope, self._problems.data_days)):
            key = job_of(path)
            schedule = schedule_of(table, key)
            has_state = schedule is not None and schedule.terms.has_state
            if has_state or ignores_changes(table, key):
                not_repeated.add(key)
            else:
                selection.extra.setdefault(key, {})[doubt.tick_ms] = _DOUBTFUL
        if not_repeated:
            names = listed(sorted(name for _project, name in not_repeated))
            reason = "a job with `state` or `on_stale: ignore` never reruns a successful day"
            selection.notes.append(f"the doubtful days of {names} are not reloaded, because {reason}")

    async def _add_dbt_jobs(self, selection: Selection, scope: Scope, readable: Reach) -> None:
        """Select the dbt jobs whose models lack data of the days, although their own ticks may have other days."""
        outdated = await self._outdated_models.of(scope, sys.maxsize, readable)
        with_models = {(model.project, model.job) for model in outdated.models}
        selection.with_outdated_models = with_models & selection.periods.keys()
