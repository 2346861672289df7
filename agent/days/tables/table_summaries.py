"""The entry of a table in a list: its state, how far it is complete, and its rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from agent.days.gaps.readers import FirstGap, GapReaders
from agent.days.tables.index import Entry
from agent.days.tables.look import Look
from agent.days.tables.model_history import History
from agent.days.tables.progress import TableState
from agent.days.tables.row_counts import JobTick, Written
from agent.days.tables.views import TableView
from agent.lineage import job_links
from agent.lineage.job_keys import job_of
from agent.runtable.rows.model import NEVER, Run, RunState
from agent.service.job_groups import job_groups
from agent.util.pacing import in_slices
from agent.util.timestamps import moment


async def summaries(look: Look, gaps: GapReaders, matched_columns: Mapping[Entry, list[str]]) -> list[TableView]:
    """Return the entries of some tables. Each table is given with the columns by which a search has found it."""
    await look.prepare(matched_columns)
    written = await written_by_newest_ticks(look, matched_columns)
    first_gaps = await gaps.first_gaps(path for entry in matched_columns for path in entry.writers)
    views = []
    async for entry, columns in in_slices(matched_columns.items()):
        view = await _summary(look, entry, written, columns)
        builder = await look.builder(entry)
        if builder is not None:
            view = await _with_model(look, entry, builder.history, view)
        gap = _first_gap(look, entry, first_gaps)
        if gap is not None:
            view = replace(view, uncovered_since=moment(gap.start_ms), uncovered_day=gap.day)
        views.append(view)
    return views


async def _summary(look: Look, entry: Entry, written: Mapping[str, Written], matched_columns: list[str]) -> TableView:
    """Return the entry of a table, without the keys about its dbt model. `written` has the reports of its writers."""
    tick_by_job = look.complete_ticks(entry)
    end = await look.end(tick_by_job)
    return TableView(
        name=entry.name,
        writers=list(entry.writers),
        readers=look.readers(entry),
        grouped_writers=job_groups(look.finder.table, entry.writers),
        grouped_readers=job_groups(look.finder.table, look.readers(entry)),
        state=look.state(entry),
        complete_through=moment(min(tick_by_job.values())) if tick_by_job else None,
        complete_until=moment(end.until_ms) if end else None,
        complete_day=end.day if end else None,
        complete_data=end.data if end else None,
        rows=_rows(look, entry, written),
        matched_columns=matched_columns,
        blocked=look.is_blocked(entry),
    )


async def _with_model(look: Look, entry: Entry, history: History, view: TableView) -> TableView:
    """Return the entry of a table with what the last runs of its dbt job have reported about its model."""
    return replace(
        view,
        rows=await history.rows(entry.identity),
        result=await history.result(entry.identity),
        kind=history.kind(entry.identity),
        outdated=look.outdated(entry),
        total_rows=await history.total_rows(entry.identity),
    )


def _first_gap(look: Look, entry: Entry, first_gaps: Mapping[str, FirstGap]) -> FirstGap | None:
    """Return the first gap in the data of a table, or None. `first_gaps` has that of each job.

    A job that rebuilds all its data has no gaps of its own. Its table has those of the jobs from which it is made, so a
    dbt model that reads only `customers` has none of `orders`.
    """
    if not any(path in first_gaps for path in entry.writers):
        return None
    gaps = []
    for path in look.progress(entry):
        is_build = job_links.may_be_build(look.finder.table, job_of(path))
        if path in first_gaps and not is_build:
            gaps.append(first_gaps[path])
    return min(gaps, default=None)


def _rows(look: Look, entry: Entry, written: Mapping[str, Written]) -> int | None:
    """Return the rows that the scheduled writers of a table have reported together. None if one has reported none."""
    counts = []
    for path in entry.writers:
        if look.progress_of(path).state is TableState.UNSCHEDULED or look.is_idle_key(path):
            continue
        if path not in written:
            return None
        count = written[path].rows(entry, is_only=look.has_one_table(path))
        if count is None:
            return None
        counts.append(count)
    return sum(counts) if counts else None


async def written_by_newest_ticks(look: Look, entries: Iterable[Entry]) -> dict[str, Written]:
    """Return for each of the caller's writers of some tables what its newest successful tick has reported."""
    writers = {path for entry in entries for path in entry.writers}
    ticks = []
    async for path in in_slices(look.readable(writers)):
        tick_ms = look.finder.succeeded_ms(path)
        if tick_ms != NEVER:
            ticks.append((path, tick_ms))
    if not ticks:
        return {}
    runs = await look.shared.runs.runs(ticks, look.reach)
    return await _written_by_job(look, runs)


async def written_by_last_runs(look: Look, paths: Iterable[str]) -> dict[str, Written]:
    """Return for each of some jobs what its last successful run has reported. That can be a manual run."""
    runs = {}
    for path in paths:
        page = await look.shared.queries.page(look.runs_of(path, RunState.SUCCESS), 1)
        for run in page.runs:
            runs[path, run.scheduled_at_ms] = run
    return await _written_by_job(look, runs)


async def _written_by_job(look: Look, runs: Mapping[JobTick, Run]) -> dict[str, Written]:
    """Return the reports of some runs by the path of their jobs. Each job has one run."""
    by_tick = await look.shared.runs.written(runs)
    return {path: written for (path, _tick_ms), written in by_tick.items()}
