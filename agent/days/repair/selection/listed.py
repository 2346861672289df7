"""What `repair --all` selects beside the missing and stale ticks: all else that `prime problems` lists for its jobs."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final, NamedTuple

from agent.days.gaps.commands import dismiss_command, load_command, needs_upstream, schedule_advice
from agent.days.gaps.finder import GapFinder
from agent.days.problems.problems import Problems
from agent.days.problems.report.doubt_entries import doubts_in_scope
from agent.days.problems.report.gap_entries import within_days
from agent.days.problems.scopes import Scope
from agent.days.problems.tick_ranges import Timelines
from agent.days.repair.selection.backfill import select_days
from agent.days.repair.selection.request import Backfill, RepairRequest, Selection
from agent.days.tables.outdated_models import OutdatedModels
from agent.jobspec.coverage.gaps import GapCause, Gaps
from agent.lineage.changes import ignores_changes
from agent.lineage.job_keys import job_of, path_of, record_of, schedule_of
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import TICKS_MAX
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_choice import JobChoice
from agent.util.pacing import in_slices
from agent.util.text import listed

_DOUBTFUL: Final = "it wrote far fewer rows than usual"
_AWAITED: Final = "its schedule was disabled, and a missing run needs it"
NOTES_MAX: Final = 10  # about gaps that are not loaded (P12)
_UNCOVERED: Final = "no run has covered this data"
_WITHOUT_DATA: Final = WITHOUT_RUN | {TickState.SKIPPED, TickState.OVERLAP_SKIPPED, TickState.INPUT_SKIPPED}


class _Command(NamedTuple):
    """The options of the backfill that loads some gaps. Jobs with equal options share one."""

    days: Backfill
    upstream: bool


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
        await self._add_awaited_ticks(selection, Reach.of(request.rights))
        if request.days is not None:  # without days, the plan examines the models of each selected job anyway
            await self._add_dbt_jobs(selection, scope, Reach.of(request.rights))
        await _add_gaps(self._catalog, self._problems.gaps, selection, request, now_ms)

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
            selection.notes.append(f"the days with low row counts in {names} are not reloaded, because {reason}")

    async def _add_awaited_ticks(self, selection: Selection, readable: Reach) -> None:
        """Select the ticks that a disabled schedule has left out, and that missing ticks wait for.

        They are no gap if the windows of their neighbours overlap them.
        """
        survey = await self._problems.survey(await self._problems.newest_index(), reach=readable)
        finder = survey.census.finder
        async for root in in_slices([root for group in survey.groups.values() if group.closed for root in group.roots]):
            ticks = survey.graph.nodes[root].ticks
            if ticks.state is not TickState.DISABLED or ignores_changes(finder.table, ticks.key):
                continue
            async for tick_ms in in_slices(islice(finder.timelines.times(ticks), TICKS_MAX + 1)):
                if selection.has(ticks.key, tick_ms) and not finder.records.is_closed(ticks.path, tick_ms):
                    selection.extra.setdefault(ticks.key, {})[tick_ms] = _AWAITED

    async def _add_dbt_jobs(self, selection: Selection, scope: Scope, readable: Reach) -> None:
        """Select the dbt jobs whose models lack data of the days, although their own ticks may have other days."""
        outdated = await self._outdated_models.of(scope, sys.maxsize, readable)
        with_models = {(model.project, model.job) for model in outdated.models}
        selection.with_outdated_models = with_models & selection.periods.keys()


async def _add_gaps(
    catalog: Catalog, finder: GapFinder, selection: Selection, request: RepairRequest, now_ms: int
) -> None:
    """Select the ticks for the gaps of the selected jobs, and note the gaps that stay. Raises Refusal, BlobError.

    These are the ticks that the backfills would load which `prime problems` prints for the gaps.
    """
    table = catalog.table
    chosen = [path_of(key) for key in selection.periods if key not in selection.excepted]
    paths_by_command: dict[_Command, list[str]] = {}
    notes = []
    async for path, of_job in in_slices(sorted((await finder.find(chosen)).items())):
        for gaps in within_days(of_job, request.days):
            if why := await _why_not_loaded(table, finder, path, gaps):
                notes.append(f"the gaps of {path} ({gaps.data.label}) are not loaded, because {why}")
                continue
            command = _Command(Backfill(gaps.data.first, gaps.data.last), needs_upstream(table, path))
            paths_by_command.setdefault(command, []).append(path)
    selection.notes += notes[:NOTES_MAX]
    if len(notes) > NOTES_MAX:
        selection.notes.append("further gaps are not loaded either; `prime problems` lists them")

    excepted = [path_of(key) for key in selection.excepted]
    for command, paths in paths_by_command.items():
        choice = JobChoice(jobs=paths, excepted=excepted, upstream=command.upstream)
        backfill = replace(request, choice=choice, backfill=command.days)
        await _merge(table, await select_days(catalog, backfill, now_ms, selection.reach), selection)


async def _why_not_loaded(table: Table, finder: GapFinder, path: str, gaps: Gaps) -> str:
    """Return why some gaps need the operator's own decision, with what to do. "" = a repair loads them."""
    if gaps.cause is GapCause.SCHEDULE:
        return f"the job's schedule does not cover those periods; {schedule_advice(path, gaps)}"
    if ignores_changes(table, job_of(path)):
        return f"the job sets `on_stale: ignore`; to accept the gaps: `{dismiss_command(path, gaps)}`"
    if gaps.cause is GapCause.EARLIER:
        why = gaps.why if gaps.is_vacated else "they predate the job's schedule"
        return f"{why}; to load them: `{await load_command(table, finder, path, gaps)}`"
    return ""


async def _merge(table: Table, backfill: Selection, repair: Selection) -> None:
    """Add what a backfill selects to the selection of a repair.

    A repair takes only the missing and stale ticks of its periods. The other ticks without data become extra ticks.
    """
    timelines = Timelines(table)
    repair.additions |= backfill.additions
    repair.first_loads |= backfill.first_loads
    repair.notes += [note for note in backfill.notes if note not in repair.notes]
    for key, periods in backfill.periods.items():
        if ignores_changes(table, key):  # an upstream job that must not run for old days
            continue
        repair.periods[key] = [*repair.periods.get(key, ()), *periods]
        without_data = _ticks_without_data(table, timelines, key, periods)
        async for tick_ms in in_slices(islice(without_data, TICKS_MAX + 1)):  # the plan refuses so many
            repair.extra.setdefault(key, {})[tick_ms] = _UNCOVERED


def _ticks_without_data(table: Table, timelines: Timelines, key: JobKey, periods: Sequence[Stretch]) -> Iterator[int]:
    """Yield the ticks of a job in some periods that have had no run or were skipped, unless they are dismissed."""
    record = record_of(table, key)
    timeline = timelines.of_job(key)
    for period in periods:
        for span in record.states.within(*period.as_span()):
            if span.state not in _WITHOUT_DATA:
                continue
            for tick_ms in timeline.within(span.after_ms, span.through_ms):
                if not record.dismissed.covers(tick_ms):
                    yield tick_ms
