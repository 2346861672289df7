"""The earlier ticks that a new tick outdates in a job with `lookback` (docs/design/repairs.md)."""

from __future__ import annotations

from typing import Final

from agent.jobspec.lookback import AGE_MAX_MS, ticks_before
from agent.jobspec.timeline import Timeline
from agent.lineage.changes import finished_run
from agent.lineage.job_links import job_of
from agent.runtable.rows.model import FinishedRow, RunState
from agent.runtable.rows.tick_rows import UNDER_WAY, TickRecord, TickResult, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_results import state_of_row

_CAUSES_RELOADS: Final = UNDER_WAY | {TickState.SUCCESS, TickState.SKIPPED}


def looks_back(table: Table, key: str, result: TickResult, *, was_stale: bool) -> bool:
    """Return whether a run of a job with `lookback` is the first to load or skip its tick, on time or in a repair.

    A reload must not count. It would outdate the three days before its own, and so on through the job's history.
    """
    schedule = table.rows.schedules.get(key)
    if schedule is None or not schedule.terms.lookback_ms:
        return False
    if not result.changed and not result.fresh:  # the run has neither written data nor skipped
        return False
    if result.is_first:  # the first end of a scheduled run
        return True
    # The change is only an operator's mark.
    if table.rows.records[key].states.at(result.tick_ms) is TickState.MARKED_FAILED:
        return False

    run_ids = table.awaiting.runs_of(*job_of(key), result.tick_ms)
    finished_runs = [table.rows.finished[run_id] for run_id in run_ids if run_id in table.rows.finished]
    earlier_runs = [row for row in finished_runs if row.finished_at_ms < result.at_ms]
    if earlier_runs:
        return not any(map(_has_looked_back, earlier_runs))
    return not was_stale  # a stale tick had data, although the table has dropped that run


def _has_looked_back(row: FinishedRow) -> bool:
    """Return whether a run has succeeded or skipped. One that `overlap` has skipped does not count."""
    return row.state is RunState.SUCCESS or state_of_row(row) is TickState.SKIPPED


def ticks_to_reload(table: Table, key: str, timeline: Timeline, tick_ms: int) -> list[int]:
    """Return the ticks in the lookback of a tick whose last run had ended before that tick was due.

    For the tick of 6 March at 02:00, the load of 4 March is among them unless it has run again since that time. So
    the ticks of a first backfill, which all run after they were due, do not outdate each other.
    """
    record = table.rows.records[key]
    lookback_ms = table.rows.schedules[key].terms.lookback_ms
    own = ticks_before(timeline, tick_ms, lookback_ms)
    left_over = _left_over(record, timeline, tick_ms, lookback_ms)
    found = []
    for earlier_ms in sorted({*own, *left_over}, reverse=True):
        if record.dismissed.covers(earlier_ms):
            continue
        run = finished_run(table, job_of(key), earlier_ms)
        if run is None or run.finished_at_ms < tick_ms:  # a run that the table has dropped counts as old
            found.append(earlier_ms)
    return found


def _left_over(record: TickRecord, timeline: Timeline, tick_ms: int, lookback_ms: int) -> list[int]:
    """Return the reloads that the ticks just before this one have not caused, because they failed or got no run.

    With `3d`, the tick of 5 March causes the last reload of 2 March. If the job was disabled on 5 March, nothing may
    ever run that tick, so that of 6 March reloads 2 March too.
    """
    oldest_ms = tick_ms - AGE_MAX_MS
    previous_ms = timeline.latest_ms(tick_ms - 1) or oldest_ms
    spans = record.states.within(oldest_ms, previous_ms)
    last_good_ms = max((span.through_ms for span in spans if span.state in _CAUSES_RELOADS), default=None)
    if last_good_ms is None:
        return []
    first_bad_ms = timeline.next_ms(last_good_ms) or tick_ms  # this tick itself if the previous one was good
    return [earlier_ms for earlier_ms in ticks_before(timeline, first_bad_ms, lookback_ms) if earlier_ms > oldest_ms]
