"""The job board with one row per family. That row is its most urgent member's, with a summary of all keys."""

from __future__ import annotations

from dataclasses import replace

from agent.days.board.job_board import ATTENTION, URGENCY, Board, JobRow, JobState, rows_of
from agent.lineage.job_keys import job_of
from agent.runtable.rows.partition_rows import Family
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.job_groups import KeyCounts


def grouped_rows(table: Table, board: Board, project: str | None, reach: Reach) -> list[JobRow]:
    """Return `rows_of` with each family in place of its members."""
    rows = [row for row in rows_of(board, project, reach) if not row.job.family]
    for path, family in table.rows.families.items():
        owner, name = job_of(path)
        if project in (None, owner) and reach.has(owner, family.job.namespace):
            rows.append(_family_row(board, owner, name, family))
    return rows


def _family_row(board: Board, project: str, name: str, family: Family) -> JobRow:
    """Summarize a family. A removed key counts only while it needs attention."""
    members = filter(None, (board.get((project, f"{name}.{key}")) for key in family.keys))
    rows = [row for row in members if family.keys[row.job.partition].is_active or _needs_attention(row)]
    rows.sort(key=lambda row: (not _needs_attention(row), URGENCY[row.state], -row.open_ticks))
    keys = KeyCounts.of(len(rows), [row.job.partition for row in rows if _needs_attention(row)])
    if not rows:
        return JobRow(project, name, family.job, JobState.NONE, keys=keys)
    schedules = [row.schedule for row in rows if row.schedule is not None]
    return replace(
        rows[0],
        keys=keys,
        schedule=min(schedules, key=lambda status: (bool(status.reason), status.next_ms is None), default=None),
        recently_failed=any(row.recently_failed for row in rows),
        open_ticks=sum(row.open_ticks for row in rows),
        stale_ticks=sum(row.stale_ticks for row in rows),
    )


def _needs_attention(row: JobRow) -> bool:
    return row.state in ATTENTION or row.open_ticks + row.stale_ticks > 0
