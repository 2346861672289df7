"""How complete the data of a job is, and so that of the tables which it writes.

A failed tick of a dbt job is *spared* for a table if its run has still built and tested that table. It then counts as
a success there.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from itertools import pairwise
from typing import Final, NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder, had_no_success
from agent.days.problems.census.queued_ticks import is_of_backfill
from agent.days.problems.tick_ranges import Ticks
from agent.days.stale.tick_links import parts
from agent.lineage.job_keys import applied_job, job_of
from agent.runtable.rows.model import NEVER, Origin
from agent.runtable.rows.tick_rows import FOR_EVER, TickState


class TableState(StrEnum):
    """How complete a table is. The first state that applies counts."""

    OPEN = "open"  # a writer has an open tick
    STALE = "stale"  # a writer has a stale tick
    COMPLETE = "complete"
    EMPTY = "empty"  # no tick of a writer has succeeded yet
    UNSCHEDULED = "unscheduled"  # no writer has a schedule
    EXTERNAL = "external"  # no job writes it


LACKING: Final = frozenset({TableState.OPEN, TableState.STALE})


class Progress(NamedTuple):
    """The state of a job's data, and the tick up to which it is complete. That is None if there is no such tick."""

    state: TableState
    through_ms: int | None = None

    def at_most_through(self, tick_ms: int) -> Progress:
        """Return the same progress without the ticks after a time."""
        if self.through_ms is None:
            return self
        return Progress(self.state, min(self.through_ms, tick_ms))


def progress_of(finder: OpenTickFinder, path: str, spared: Sequence[int] = ()) -> Progress:
    """Return the state of a job's data, and the tick up to which it is complete.

    If the ticks of 1 to 4 and of 6 March have succeeded and that of 5 March has failed, the state is `open`, and the
    data is complete through 4 March. The failed ticks in `spared` count as successful.
    """
    if not _has_schedule(finder, path):
        return Progress(TableState.UNSCHEDULED)
    unfinished = finder.unfinished_ticks(path)
    stale_and_running = [tick for tick in unfinished if finder.table.rows.records[path].stale.covers(tick.last_ms)]
    first_runs = [tick for tick in unfinished if _is_in_first_run(finder, tick) and tick.last_ms not in spared]
    missing = still_lacking(finder, finder.open_ticks(path), spared)
    stale = still_lacking(finder, [*finder.stale_ticks(path), *stale_and_running], spared)

    incomplete = (*missing, *stale, *first_runs, *finder.queued_ticks(path))
    through_ms = _complete_through(finder, path, incomplete, spared)
    if stale and finder.needs(path).kind.closes_earlier:  # its stale run has replaced the data of all earlier ones
        through_ms = None

    if missing:
        return Progress(TableState.OPEN, through_ms)
    if stale:
        return Progress(TableState.STALE, through_ms)
    has_data = bool(spared) or finder.succeeded_ms(path) != NEVER
    return Progress(TableState.COMPLETE if has_data else TableState.EMPTY, through_ms)


def _has_schedule(finder: OpenTickFinder, path: str) -> bool:
    """Return whether a job is applied with a schedule, and has a tick record."""
    job = applied_job(finder.table, job_of(path))
    if job is None or not job.interval:
        return False
    return path in finder.table.rows.records


def _complete_through(
    finder: OpenTickFinder, path: str, incomplete: Iterable[Ticks], spared: Sequence[int]
) -> int | None:
    """Return the newest successful or spared tick of a job before the first of its `incomplete` ticks, or None."""
    first_incomplete_ms = min((ticks.first_ms for ticks in incomplete), default=FOR_EVER)
    candidates = [tick_ms for tick_ms in spared if tick_ms < first_incomplete_ms]
    fresh_ms = _last_fresh_success(finder, path, before_ms=first_incomplete_ms)
    if fresh_ms is not None:
        candidates.append(fresh_ms)
    return max(candidates, default=None)


def _last_fresh_success(finder: OpenTickFinder, path: str, before_ms: int) -> int | None:
    """Return the newest tick of a job before a time that has succeeded and is not stale, or None."""
    record = finder.table.rows.records[path]
    for span in record.states.back_from(before_ms - 1):
        if span.state is not TickState.SUCCESS:
            continue
        fresh = list(parts(record.stale, span.after_ms, span.through_ms, inside=False))
        for part in reversed(fresh):
            ticks = finder.timelines.within(path, *part, TickState.NONE)
            if ticks is not None:
                return ticks.last_ms
    return None


def still_lacking(finder: OpenTickFinder, ranges: Sequence[Ticks], spared: Sequence[int]) -> Sequence[Ticks]:
    """Return those of a job's missing or stale ticks that still lack data if the ticks `spared` count as successful.

    If 4 to 6 March are missing and 5 March is spared, 4 and 6 March remain. If each run of the job replaces all its
    data, only 6 March remains.
    """
    if not ranges or not spared:
        return ranges
    between_spared = list(pairwise((NEVER, *sorted(spared), FOR_EVER)))  # neither end is included
    if finder.needs(ranges[0].path).kind.closes_earlier:
        between_spared = between_spared[-1:]
    spans = [(after_ms, before_ms - 1) for after_ms, before_ms in between_spared]
    return [part for ticks in ranges for part in finder.timelines.cut_to(ticks, spans)]


def state_of(writers: Sequence[Progress]) -> TableState:
    """Return the state of a table: the first in the order of `TableState` that one of its writers has."""
    states = {writer.state for writer in writers}
    for state in TableState:
        if state in states:
            return state
    return TableState.EXTERNAL


def worst(one: Progress, other: Progress) -> Progress:
    """Return the progress of two tables of one job together: the worse state, and the earlier complete tick."""
    state = state_of((one, other))
    if one.through_ms is None or other.through_ms is None:
        return Progress(state, None)
    return Progress(state, min(one.through_ms, other.through_ms))


def complete_ticks(progress_by_job: Mapping[str, Progress]) -> dict[str, int]:
    """Return the tick through which each scheduled job of a table is complete. It is empty if one of them has none."""
    tick_by_job = {}
    for path, progress in progress_by_job.items():
        if progress.state is TableState.UNSCHEDULED:
            continue
        if progress.through_ms is None:
            return {}
        tick_by_job[path] = progress.through_ms
    return tick_by_job


def _is_in_first_run(finder: OpenTickFinder, tick: Ticks) -> bool:
    """Return whether an unfinished tick has never had data.

    In a catch-up, 6 March can succeed while 5 March still runs. The data is then not complete through 6 March.
    """
    run = finder.tick(tick).run
    if run is None:
        return True
    if is_of_backfill(finder.table, run):
        return had_no_success(finder.table, run)
    runs_again = run.retried or run.repeats
    return run.origin is Origin.SCHEDULE and not runs_again
