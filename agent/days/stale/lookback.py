"""The earlier ticks that a new tick outdates in a job with `lookback` (docs/design/repairs.md).

A run counts as the reload for a new tick only if all its work began after that tick was due.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.lookback import AGE_MAX_MS, ticks_before
from agent.jobspec.timeline import Timeline
from agent.lineage.changes import finished_run
from agent.lineage.job_keys import record_of, schedule_of
from agent.migrations.old_schedules import has_tracked_reloads
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import FinishedRow
from agent.runtable.rows.tick_rows import UNDER_WAY, TickResult, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import tick_record
from agent.runtable.ticks.tick_data import changed_at
from agent.runtable.ticks.tick_results import state_of_row

_ENDED_WELL: Final = frozenset({TickState.SUCCESS, TickState.SKIPPED})
_CAUSES_RELOADS: Final = UNDER_WAY | _ENDED_WELL


def length_ms(table: Table, key: JobKey) -> int:
    """Return the `lookback` of a job, or 0 if it has none."""
    schedule = schedule_of(table, key)
    return 0 if schedule is None else schedule.terms.lookback_ms


def looks_back(table: Table, key: JobKey, result: TickResult, *, was_stale: bool) -> bool:
    """Return whether a run of a job with `lookback` is the first to load or skip its tick, on time or in a repair.

    A reload must not count. It would outdate the three days before its own, and so on through the job's history.
    """
    if not length_ms(table, key):
        return False
    if not result.changed and not result.fresh:  # the run has neither written data nor skipped
        return False
    if tick_record.is_added(record_of(table, key), result.tick_ms):  # it has loaded a gap, long after its time
        return False
    if result.is_first:  # the first end of a scheduled run
        return True
    # The change is only an operator's mark.
    if record_of(table, key).states.at(result.tick_ms) is TickState.MARKED_FAILED:
        return False

    earlier_runs = [row for row in finished_runs(table, key, result.tick_ms) if row.finished_at_ms < result.at_ms]
    if earlier_runs:
        return not _has_looked_back(earlier_runs)
    return not was_stale  # a stale tick had data, although the table has dropped that run


def _has_looked_back(runs: Sequence[FinishedRow]) -> bool:
    """Return whether a tick's runs loaded or skipped it. One successful step counts, but a skip by `overlap` does not.

    A mark also counts as a change of data, so it hides whether a failed run loaded anything. Repeating the reloads is
    safer than losing late rows.
    """
    states = set(map(state_of_row, runs))
    if states & _ENDED_WELL:
        return True
    return TickState.MARKED_FAILED not in states and any(run.has_read and run.changed_index for run in runs)


def finished_runs(table: Table, key: JobKey, tick_ms: int) -> list[FinishedRow]:
    """Return the ended runs of a tick that the table still has."""
    run_ids = table.awaiting.runs_of(*key, tick_ms)
    return [table.rows.finished[run_id] for run_id in run_ids if run_id in table.rows.finished]


def _last_to_look_back(table: Table, key: JobKey, after_ms: int, through_ms: int) -> int | None:
    """Return the newest tick in a period that caused its reloads, even if it has failed or restarted since."""
    for tick_ms in reversed(table.past.within(key, after_ms, through_ms)):
        if _has_looked_back(finished_runs(table, key, tick_ms)):
            return tick_ms
    return None


def ticks_to_reload(table: Table, key: JobKey, timeline: Timeline, tick_ms: int) -> list[int]:
    """Return the ticks in the lookback of a tick whose last run has work from before that tick was due.

    For the tick of 6 March at 02:00, the load of 4 March is among them unless it has begun anew since that time. So
    the ticks of a first backfill, which all run after they were due, do not outdate each other.
    """
    record = record_of(table, key)
    lookback_ms = length_ms(table, key)
    own = ticks_before(timeline, tick_ms, lookback_ms)
    left_over = _left_over(table, key, timeline, tick_ms, lookback_ms)
    found = []
    for earlier_ms in sorted({*own, *left_over}, reverse=True):
        if record.dismissed.covers(earlier_ms):
            continue
        run = finished_run(table, key, earlier_ms)
        if run is None or _began_ms(run) < tick_ms:  # a run that the table has dropped counts as old
            found.append(earlier_ms)
    return found


def _began_ms(run: FinishedRow) -> int:
    """Return when the oldest work of a run began. Without work, as after a mark, its end counts."""
    return run.read_ms or run.finished_at_ms


def has_outdated(table: Table, key: JobKey, timeline: Timeline, tick_ms: int, began_ms: int) -> bool:
    """Return whether a newer tick has asked for a reload of a tick, which work that began at a time cannot give.

    A reload of 4 March begins on 6 March at 01:50, and ends after the tick of 02:00 has succeeded. It may lack the rows
    of those ten minutes, so 4 March needs another reload. The same holds for a step that a later run would keep.
    """
    lookback_ms = length_ms(table, key)
    if not lookback_ms:
        return False
    next_ms = timeline.next_ms(max(tick_ms, began_ms))
    if next_ms is None or next_ms > table.rows.time_ms:  # no tick has been due since
        return False
    if tick_ms not in ticks_before(timeline, next_ms, lookback_ms):  # its lookback had ended before the work began
        return False
    return _has_looked_back_from(table, key, timeline, next_ms)


def is_overtaken(table: Table, key: JobKey, windows: DataWindows, tick_ms: int, began_ms: int) -> bool:
    """Return whether work that began at a time would overwrite newer rows from a later tick of a rolling window.

    The load of 2 to 4 March fetches its rows and then fails. The next night loads 3 to 5 March, with late rows. A
    repair that stored the first fetch would remove them.
    """
    if not has_tracked_reloads(windows):
        return False
    next_ms = windows.timeline.next_ms(max(tick_ms, began_ms))
    if next_ms is None or next_ms > table.rows.time_ms:  # no tick has been due since
        return False
    shares_days = windows.at(next_ms)[0] < windows.at(tick_ms)[1]
    return shares_days and _has_looked_back_from(table, key, windows.timeline, next_ms)


def _has_looked_back_from(table: Table, key: JobKey, timeline: Timeline, first_ms: int) -> bool:
    """Return whether a tick from this one on has loaded data or skipped, and so has caused its reloads."""
    now_ms = table.rows.time_ms
    for span in record_of(table, key).states.within(first_ms - 1, now_ms):
        if span.state in _ENDED_WELL and timeline.bounds(span.after_ms, span.through_ms) is not None:
            return True
    return changed_at(table, key, table.past.within(key, first_ms - 1, now_ms)) > 0  # it runs again, or failed later


def _left_over(table: Table, key: JobKey, timeline: Timeline, tick_ms: int, lookback_ms: int) -> list[int]:
    """Return the reloads that the ticks just before this one have not caused, because they failed or got no run.

    With `3d`, the tick of 5 March causes the last reload of 2 March. If the job was disabled on 5 March, nothing may
    ever run that tick, so that of 6 March reloads 2 March too. If 5 March was loaded and only its reload failed,
    nothing is left over.
    """
    oldest_ms = tick_ms - AGE_MAX_MS
    previous_ms = timeline.latest_ms(tick_ms - 1) or oldest_ms
    spans = record_of(table, key).states.within(oldest_ms, previous_ms)
    last_good_ms = max((span.through_ms for span in spans if span.state in _CAUSES_RELOADS), default=None)
    last_good_ms = _last_to_look_back(table, key, last_good_ms or oldest_ms, previous_ms) or last_good_ms
    if last_good_ms is None:
        return []
    first_bad_ms = timeline.next_ms(last_good_ms) or tick_ms  # this tick itself if the previous one was good
    return [earlier_ms for earlier_ms in ticks_before(timeline, first_bad_ms, lookback_ms) if earlier_ms > oldest_ms]
