"""What the table records of automatic repairs, so that they never loop (docs/design/repairs.md)."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable.rows.replay_rows import Replay
from agent.runtable.table import Table


def has_part_ended(replay: Replay, position: int) -> bool:
    """Return whether a job of a replay has no tick left to start, and no unfinished run."""
    progress = replay.progress[position]
    return progress.exhausted and sum(progress.counts.values()) >= progress.made


def note_progress(table: Table, replay: Replay, position: int) -> None:
    """Record in a job's tick record that its part of an automatic repair has ended, if it has.

    A cancel covers all changes so far. Otherwise the next repair would at once start the ticks that it has stopped.
    """
    terms = replay.plan.repair
    if terms is None or not terms.automatic:
        return
    is_cancelled = replay.cancelled_by is not None
    if not is_cancelled and not has_part_ended(replay, position):
        return
    job = replay.plan.jobs[position]
    key = f"{job.project}/{job.job}"
    record = table.rows.records.get(key)
    if record is None:  # the job has another name now
        return
    now = table.rows.index
    covered = now if is_cancelled else max(terms.seen_index, record.covered_index)
    table.put_record(key, replace(record, refreshed_index=now, covered_index=covered))
