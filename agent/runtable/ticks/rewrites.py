"""The changes that runs without a tick, such as manual ones, have made to the data of a job's ticks."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import REWRITES_MAX, Rewrite, TickRecord
from agent.runtable.table import Table


def record(table: Table, run: Run) -> list[Rewrite]:
    """Note that a run has just changed the data of the due ticks in its window, and return these changes."""
    rows = table.rows
    key = f"{run.project}/{run.job}"
    if key not in rows.records:
        return []
    due = ((after_ms, min(through_ms, rows.time_ms)) for after_ms, through_ms in run.rewrites)
    new = [Rewrite(after_ms, through_ms, rows.index) for after_ms, through_ms in due if after_ms < through_ms]
    kept = [old for old in rows.records[key].rewrites if not any(_contains(one, old) for one in new)]
    table.put_record(key, replace(rows.records[key], rewrites=(*kept, *new)[-REWRITES_MAX:]))
    return new


def _contains(outer: Rewrite, inner: Rewrite) -> bool:
    return outer.after_ms <= inner.after_ms and inner.through_ms <= outer.through_ms


def since(table: Table, project: str, job: str, index: int) -> Iterator[Rewrite]:
    """Yield the rewrites of a job's ticks after a log index."""
    return (one for one in table.rows.records.get(f"{project}/{job}", TickRecord()).rewrites if one.index > index)
