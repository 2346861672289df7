"""The newest ticks of a table's writer, each with its rows, its duration and the cause of a failure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.problems import PATIENCE_S
from agent.days.problems.report.doubt_entries import doubt_in_words
from agent.days.problems.survey.endings import Ending, Endings, RunEnd
from agent.days.problems.survey.run_causes import why_failed
from agent.days.problems.tick_ranges import UNFINISHED, Ticks
from agent.days.tables.data_ends import end_of
from agent.days.tables.index import Entry
from agent.days.tables.look import Look
from agent.days.tables.model_history import History
from agent.days.tables.progress import still_lacking
from agent.days.tables.row_counts import JobTick
from agent.days.tables.views import TableTickView
from agent.lineage.job_keys import job_of
from agent.runtable.rows.model import NEVER, RUN_UNSUCCESSFUL, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.views.run_progress import ASKING, asking_ticks
from agent.service.auth.reach import Reach
from agent.service.schedules.recorded_ticks import MEANING, ranges_within
from agent.service.schedules.undecided_ticks import EARLIER
from agent.util.timestamps import moment

TICKS: Final = 20
SPARED: Final = "the run built this model, but failed on others"
STALE: Final = "its data is stale"


class _Troubles(NamedTuple):
    """The ticks of a writer that are not simply complete, as they count for one of its tables.

    Attributes:
        spared: failed ticks of a dbt job whose runs have still built and tested this table.
        queued: ticks that a running backfill has yet to start.
        blocked: missing ticks that lack their data only because of other ticks.
    """

    spared: Sequence[int]
    queued: Sequence[Ticks]
    missing: Sequence[Ticks]
    stale: Sequence[Ticks]
    blocked: Sequence[Ticks]

    def cell(self, tick_ms: int, recorded_state: str) -> str:
        """Return how a tick is shown, by the names of the cells of Days. `gap` is a closed tick without a success."""
        if tick_ms in self.spared:
            return "complete"
        if _has(self.queued, tick_ms):
            return "running"
        if _has(self.missing, tick_ms):
            return "missing"
        if _has(self.stale, tick_ms):
            return "stale"
        if recorded_state in UNFINISHED or recorded_state == TickState.NONE:
            return "running"
        return "complete" if recorded_state == TickState.SUCCESS else "gap"


async def last_ticks(look: Look, endings: Endings, path: str, entry: Entry) -> list[TableTickView]:
    """Return the 20 newest ticks of the job `path`, as they count for one of its tables, the newest first."""
    finder = look.finder
    project, job = job_of(path)
    state_by_tick = dict(islice(_past_ticks(finder, path), TICKS))
    troubles = _troubles(look, path, entry)
    skipped = look.skipped(path, entry)
    runs = await look.shared.runs.runs([(path, tick_ms) for tick_ms in state_by_tick], look.reach)
    rows = await _rows(look, path, entry, runs)
    await endings.read([RunEnd.of(run) for run in runs.values() if run.state in RUN_UNSUCCESSFUL], TICKS, PATIENCE_S)
    windows = await look.shared.ends.windows(finder, path)
    asking = asking_ticks(finder.table, project, job)
    doubts = {doubt.tick_ms: doubt_in_words(doubt, project) for doubt in finder.records.doubts(path)}

    views = []
    for tick_ms, state in state_by_tick.items():
        run = runs.get((path, tick_ms))
        end = None if windows is None else end_of(windows, tick_ms)
        cell = troubles.cell(tick_ms, state)
        if tick_ms in troubles.spared:
            ending = Ending(SPARED)
        elif tick_ms in asking:
            ending = Ending(ASKING)
        else:
            ending = _failure(endings, run, look.reach)
        usual_words = STALE if cell == "stale" else MEANING[state]
        view = TableTickView(
            job=path,
            scheduled_at=moment(tick_ms),
            until=moment(end.until_ms) if end else None,
            day=end.day if end else None,
            data=end.data if end else None,
            state=state,
            cell=cell,
            run=None if run is None else run.id,
            seconds=_seconds(run),
            rows=rows.get((path, tick_ms)),
            why=ending.why or usual_words,
            why_text=ending.why_text or ending.why or usual_words,
            output=ending.output,
            exception=ending.exception,
            asking=tick_ms in asking,
            doubt=doubts.get(tick_ms, ""),
            blocked=cell == "missing" and (tick_ms in skipped or _has(troubles.blocked, tick_ms)),
        )
        views.append(view)
    return views


def _failure(endings: Endings, run: Run | None, reach: Reach) -> Ending:
    """Return why a run has failed, with the last line of its log if that is read. Empty if it has not failed."""
    if run is None or run.state not in RUN_UNSUCCESSFUL:
        return Ending()
    from_log = endings.get(RunEnd.of(run), reach)
    if from_log:
        return from_log
    return Ending().worded(why_failed(run))


def _troubles(look: Look, path: str, entry: Entry) -> _Troubles:
    """Return the spared, queued, missing and stale ticks of a job, as they count for one of its tables."""
    finder = look.finder
    spared = look.spared(path, entry)
    open_ticks = finder.open_ticks(path)
    missing = still_lacking(finder, open_ticks, spared)
    blocked = [ticks for ticks in open_ticks if ticks.is_blocked]
    return _Troubles(spared, finder.queued_ticks(path), missing, finder.stale_ticks(path), blocked)


async def _rows(look: Look, path: str, entry: Entry, runs: Mapping[JobTick, Run]) -> dict[JobTick, int | None]:
    """Return by tick how many rows its run has written to a table. None = the run has not reported that."""
    shared = look.shared
    listing = await look.listing(path)
    rows = {}
    is_dbt_model = entry.identity in listing.of
    if is_dbt_model:
        for tick, run in runs.items():
            history = History(listing, [run], shared.outcomes, shared.reports)
            rows[tick] = await history.rows(entry.identity)
        return rows
    written_by_tick = await shared.runs.written(runs)
    for tick, written in written_by_tick.items():
        rows[tick] = written.rows(entry, is_only=look.has_one_table(path))
    return rows


def _past_ticks(finder: OpenTickFinder, path: str) -> Iterator[tuple[int, str]]:
    """Yield the past ticks of a job, the newest first, each with its state in the tick record."""
    if path not in finder.table.rows.records:
        return
    timeline = finder.timelines.of(path)
    for recorded in ranges_within(finder.table, path, timeline, NEVER, finder.now_ms):
        if recorded.state == EARLIER:  # from before the schedule began, and never run
            continue
        if recorded.apart:  # a run at a time that is no tick
            continue
        ticks = Ticks(path, recorded.first_ms, recorded.last_ms, recorded.count, TickState.NONE)
        for tick_ms in finder.timelines.newest(ticks, TICKS):
            yield tick_ms, recorded.state


def _has(ranges: Sequence[Ticks], tick_ms: int) -> bool:
    """Return whether a tick is in one of some ranges."""
    return any(ticks.has(tick_ms) for ticks in ranges)


def _seconds(run: Run | None) -> float | None:
    """Return how long a run took, or None unless it has started and ended."""
    if run is None or run.started_at_ms is None or run.finished_at_ms is None:
        return None
    return max(0, run.finished_at_ms - run.started_at_ms) / 1000
