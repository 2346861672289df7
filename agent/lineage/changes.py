"""Which ticks have data, and when it last changed. The examination, plans and repairs judge alike by it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from agent.jobspec.needed_ticks import PastKind
from agent.lineage.job_keys import path_of, record_of, schedule_of
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER, RUN_SUCCESSFUL, FinishedRow
from agent.runtable.rows.schedule_rows import OffReason, OnStale
from agent.runtable.rows.tick_rows import WROTE, Ranges, TickState
from agent.runtable.runs import past
from agent.runtable.table import Table
from agent.runtable.ticks import rewrites
from agent.runtable.ticks.record_limits import unvouched_ms
from agent.runtable.ticks.tick_data import Reading, changed_at, has_newer_data
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS, counting_run, tick_run

_SKIPPED: Final = frozenset({TickState.SKIPPED, TickState.INPUT_SKIPPED})
_CHANGED: Final = WROTE | {TickState.MARKED_FAILED}

PARTLY_WRITTEN: Final = ENDED_AS.keys() - WROTE - _SKIPPED
"""The states of a tick whose task has not succeeded as a whole, although some of its items or steps may have."""


def has_data(table: Table, key: JobKey, tick_ms: int, state: TickState) -> bool:
    """Return whether a tick in this state has written data. A failed tick has if a part of its work has succeeded."""
    if state not in PARTLY_WRITTEN:
        return state in WROTE
    row = finished_run(table, key, tick_ms)
    return row is not None and row.has_read


def may_hide_success(table: Table, key: JobKey, state: TickState) -> bool:
    """Return whether a tick in this state may have succeeded before its job's full record forgot it."""
    return state is TickState.FORGOTTEN and record_of(table, key).at_limit


def may_hide_missing(table: Table, key: JobKey, tick_ms: int) -> bool:
    """Return whether a forgotten tick may never have been loaded."""
    record = record_of(table, key)
    if record.states.at(tick_ms) is not TickState.FORGOTTEN:
        return False
    return tick_ms <= unvouched_ms(record) or record.forgotten_missing.covers(tick_ms)


def is_forgotten(table: Table, key: JobKey, tick_ms: int) -> bool:
    """Return whether a full record has forgotten a tick, and no known run lets the tick's readers start."""
    if not may_hide_success(table, key, state_of(table, *key, tick_ms)):
        return False
    _run_id, state = tick_run(table, *key, tick_ms) or ("", None)
    return state not in RUN_SUCCESSFUL


def finished_run(table: Table, key: JobKey, tick_ms: int) -> FinishedRow | None:
    """Return the run that gives a tick its state, or None if that run is unfinished or the table knows none."""
    found = counting_run(table, *key, tick_ms)
    if found is None:
        return None
    _run_id, row = found
    return row if isinstance(row, FinishedRow) else None


def can_be_stale(table: Table, key: JobKey, state: TickState) -> bool:
    """Return whether a tick with data of a job becomes stale when its inputs change.

    It does not if no repair would ever repeat it, because it would then stay stale for ever.
    """
    schedule = schedule_of(table, key)
    if schedule is None:  # the job has no schedule, and so no ticks to repair
        return False
    if schedule.terms.has_state:  # each run continues from the state of the last one, so none is repeated
        return False
    if ignores_changes(table, key):  # `on_stale: ignore`
        return False
    has_other_scheduler = schedule.off is not None and schedule.off.reason is OffReason.NOT_TAKEN_OVER
    if has_other_scheduler:
        # A run that failed on this cluster can still be repaired here, and must not keep its outdated work then.
        return state is not TickState.SUCCESS
    return True


def repeats_skips(table: Table, key: JobKey) -> bool:
    """Return whether the skipped ticks of a job become stale like its successes.

    They do with `lookback` or `on_stale: run`, because a day that had no rows can get some later. A build needs no
    skipped tick, since its newest success serves all days. A fan-in that was skipped can get a key later.
    """
    if record_of(table, key).lacked_keys:
        return can_be_stale(table, key, TickState.SUCCESS)
    schedule = schedule_of(table, key)
    if schedule is None or schedule.terms.on_stale is not OnStale.RUN:
        return False
    return not schedule.terms.can_build and can_be_stale(table, key, TickState.SUCCESS)


def ignores_changes(table: Table, key: JobKey) -> bool:
    """Return whether a job has `on_stale: ignore`, like a mail that must not be sent twice."""
    schedule = schedule_of(table, key)
    return schedule is not None and schedule.terms.on_stale is OnStale.IGNORE


def depends_on_past(table: Table, key: JobKey) -> bool:
    """Return whether each tick of a job builds on the one before it, so that a change outdates all later ticks."""
    return past.job_depends_on_past(table, path_of(key))


def has_changed_up_to(
    table: Table, key: JobKey, until_ms: int, index: int, readings: Sequence[Reading], omitted: Ranges
) -> bool:
    """Return whether any tick of a job up to `until_ms` got other data after a log index.

    It searches the job's known ticks, or the runs that have ended since the index, whichever are fewer.

    Args:
        readings: see `changed_at`.
        omitted: the ticks whose runs do not count.
    """
    if any(one.after_ms < until_ms for one in rewrites.since(table, *key, index)):
        return True
    ticks: Sequence[int] = table.past.within(key, NEVER, until_ms)
    entries_since = table.rows.index - index
    if len(ticks) > entries_since:
        ticks = [tick_ms for tick_ms in ticks_ended_since(table, key, index) if tick_ms <= until_ms]
    if not omitted.is_empty:
        ticks = [tick_ms for tick_ms in ticks if not omitted.covers(tick_ms)]
    return changed_at(table, key, ticks, readings) > index


def ticks_ended_since(table: Table, key: JobKey, index: int) -> Iterator[int]:
    """Yield the scheduled times of a job's runs that have ended after a log index, the last end first."""
    ended = takewhile(lambda row: row.index > index, reversed(table.rows.finished.values()))
    return (row.scheduled_at_ms for row in ended if (row.project, row.job) == key)


def may_have_forgotten(table: Table, index: int, *, stale: bool) -> bool:
    """Return whether an input of a tick may have changed in a run that the table has dropped since.

    The table keeps finished runs only for a while, and the time of a change is stored with its run.

    Args:
        index: the log index at which the tick's work began.
        stale: whether the tick is stale. That can be the only trace of such a dropped run.
    """
    return stale or index < table.rows.forgotten_index


def is_undated(table: Table, key: JobKey, tick_ms: int) -> bool:
    """Return whether the data of a tick has changed at an unknown time, because the table has dropped that run."""
    if state_of(table, *key, tick_ms) not in _CHANGED:  # it has neither written data nor been marked as failed
        return False
    return changed_at(table, key, (tick_ms,)) == 0  # 0 = no run in the table has changed it


def needs_older(table: Table, kind: PastKind, tick: Tick) -> bool:
    """Return whether a repair or backfill runs a tick only with `--older`. Every printed command asks here.

    The tick of 3 March needs it if 4 March has data, and only the job's window suggests that both are needed. Each run
    of such a job might replace all data.
    """
    return kind.may_need_older and has_newer_data(table, *tick)
