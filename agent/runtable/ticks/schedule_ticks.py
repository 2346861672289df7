"""The marks of schedules: how far each one has come, so that no tick ever gets a second run (P2).

Every tick up to the *mark* of a job has had its run, or there is a reason why it got none. The mark stays when runs are
forgotten and when the job is deleted. If the job is applied again, its schedule continues from there. Only a replay can
go back.

The number of marks is limited (P12). Above `MARKS_MAX` the oldest marks of jobs that are no longer applied are deleted,
with the rows of their schedules. The newest deleted one becomes the mark of every job that has none.
"""

from __future__ import annotations

from typing import Final

from agent.runtable import commands as c
from agent.runtable.rows.model import NEVER, Origin, TableImage
from agent.runtable.table import Table

MARKS_MAX: Final = 100_000
KEPT_PERCENT: Final = 90  # left after a deletion, so that the next one is not needed soon


def mark_ms(rows: TableImage, project: str, job: str) -> int:
    """Return the mark of a job; NEVER = its schedule had no run."""
    return rows.high_water.get(f"{project}/{job}", rows.high_water_dropped)


def is_passed(rows: TableImage, cmd: c.SubmitRun) -> bool:
    """Return whether a run of a schedule is for a tick that it has already passed.

    After a restore it is unknown what the cluster did between the snapshot and the new generation. Work that must not
    be repeated automatically therefore gets no ticks from before the new generation.
    """
    if cmd.origin is not Origin.SCHEDULE:
        return False
    uncertain_ms = NEVER if all(plan.rerun for plan in cmd.instances) else rows.generation_ms
    return cmd.scheduled_at_ms <= max(mark_ms(rows, cmd.project, cmd.job), uncertain_ms)


def passed(table: Table, cmd: c.SubmitRun) -> None:
    """Move the mark of a job to the tick whose run was accepted."""
    if cmd.origin is Origin.SCHEDULE:
        move(table, f"{cmd.project}/{cmd.job}", cmd.scheduled_at_ms)


def move(table: Table, key: str, to_ms: int) -> None:
    """Move the mark of a job forward. key: `project/job`."""
    rows = table.rows
    if key not in rows.high_water and len(rows.high_water) >= MARKS_MAX:
        _drop_oldest(table)
    table.put_mark(key, max(to_ms, rows.high_water.get(key, rows.high_water_dropped)))


def _drop_oldest(table: Table) -> None:
    rows = table.rows
    applied = {f"{project}/{job}" for project, jobs in rows.jobs.items() for job in jobs} | rows.families.keys()
    deleted = sorted((at_ms, key) for key, at_ms in rows.high_water.items() if key not in applied)
    surplus = len(rows.high_water) - MARKS_MAX * KEPT_PERCENT // 100
    for at_ms, key in deleted[: max(0, surplus)]:
        table.forget_schedule(key)
        rows.high_water_dropped = max(rows.high_water_dropped, at_ms)
