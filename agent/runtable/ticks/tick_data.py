"""The data of a tick, as far as the run table knows it: its last run, and whether it is stale or replaced."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import FinishedRow, Run
from agent.runtable.rows.tick_rows import WROTE, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import rewrites
from agent.runtable.ticks.tick_runs import tick_run


class Reading(NamedTuple):
    """The log indexes between which some work has read its inputs."""

    begin_index: int
    end_index: int

    def overlaps(self, other: Reading) -> bool:
        """Return whether both were at work at the same time."""
        return self.begin_index <= other.end_index and other.begin_index <= self.end_index


def last_run(table: Table, project: str, job: str, tick_ms: int) -> tuple[str, Run | FinishedRow | None]:
    """Return the id and the row of the run that stands for a tick; "" and None if the table knows none."""
    run_id, _state = tick_run(table, project, job, tick_ms) or ("", None)
    return run_id, table.rows.runs.get(run_id) or table.rows.finished.get(run_id)


def ended_at(row: Run | FinishedRow | None) -> int:
    """Return the log index at which a run has ended; 0 = it has not, or long ago."""
    return row.ended_index or row.index if isinstance(row, FinishedRow) else 0


def changed_at(table: Table, job: JobKey, ticks: Sequence[int], readings: Sequence[Reading] | None = None) -> int:
    """Return the log index at which the data of one of these ticks last changed; 0 = no known run did that.

    Args:
        readings: with these, an unchanged run counts only if it overlaps one of them (docs/design/unchanged.md).
    """
    run_ids = (run_id for tick_ms in ticks for run_id in table.awaiting.runs_of(*job, tick_ms))
    rows = (table.rows.runs.get(run_id) or table.rows.finished.get(run_id) for run_id in run_ids)
    if readings is not None:
        rows = (row for row in rows if not _is_harmless(row, readings))
    index = max((row.changed_index for row in rows if row is not None), default=0)
    later = rewrites.since(table, *job, index)
    return max((one.index for one in later if any(one.after_ms < at <= one.through_ms for at in ticks)), default=index)


def _is_harmless(row: Run | FinishedRow | None, readings: Sequence[Reading]) -> bool:
    """Return whether a run was unchanged, and none of these readings can have seen half its work."""
    if not isinstance(row, FinishedRow) or not row.unchanged:
        return False
    run = Reading(row.begun_index, row.changed_index)
    return not any(map(run.overlaps, readings))


def is_stale(table: Table, project: str, job: str, tick_ms: int) -> bool:
    """Return whether a tick has stale data, whatever its state is. A tick that reads it becomes stale too."""
    return table.rows.records.get(f"{project}/{job}", TickRecord()).stale.at(tick_ms) is not TickState.NONE


def awaited(gates: Sequence[GatePlan]) -> Iterator[tuple[str, str, int]]:
    """Yield the ticks that some gates wait for, the latest of each first."""
    return ((gate.project, gate.job, tick_ms) for gate in gates for tick_ms in reversed(gate.ticks_ms))


def has_newer_data(table: Table, project: str, job: str, tick_ms: int, *, tried: bool = False) -> bool:
    """Return whether the task of a later tick has written its data, or may be writing it.

    tried: a run counts only once it has had an attempt.
    """
    for after_ms, through_ms, state in table.rows.records.get(f"{project}/{job}", TickRecord()).states.within(tick_ms):
        if state in WROTE:
            return True
        later_ms = table.past.after((project, job), after_ms) if state is TickState.RUNNING else None
        while later_ms is not None and later_ms <= through_ms:
            _run_id, row = last_run(table, project, job, later_ms)
            if isinstance(row, Run) and row.begun and (not tried or any(each.attempts for each in row.instances)):
                return True
            later_ms = table.past.after((project, job), later_ms)
    return False
