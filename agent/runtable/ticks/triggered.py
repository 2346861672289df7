"""When continuous jobs and jobs with `trigger.success` are due (docs/design/triggered.md).

The commands that apply a job or finish a run set `Triggered.due_ms`, and the leader then proposes `StartTriggered`.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.runtable.rows.model import RUN_FAILED, Origin, Reason, Run, RunState, TableImage
from agent.runtable.rows.schedule_rows import Off, OffReason, Starts
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.table import Table

SPACING_MS: Final = 5_000  # between the starts of two runs of a continuous job
PAUSE_MS_MAX: Final = 300_000  # after a failure
ALARMS_MAX: Final = 20  # P12
WATCHER_SUFFIX: Final = "--watch"


def watcher_of(rows: TableImage, project: str, job: str) -> str:
    """Return the name of a job's generated watcher, or "" if it has none."""
    name = job + WATCHER_SUFFIX
    row = rows.triggered.get(f"{project}/{name}")
    return name if row is not None and row.starts.target == job else ""


def trigger_of(rows: TableImage, project: str, job: str) -> Triggered | None:
    """Return the row that decides whether a job starts: its watcher's, or else its own."""
    return rows.triggered.get(f"{project}/{watcher_of(rows, project, job) or job}")


def watched_by(job: str, trigger: Triggered | None) -> str:
    """Return the job that a watcher starts, or "" for any other job. `trigger` is the job's `trigger_of`."""
    return trigger.starts.target if trigger is not None and trigger.starts.target != job else ""


def has_events(rows: TableImage, project: str, job: str) -> bool:
    """Return whether a watcher or `trigger.success` starts runs of a job."""
    row = trigger_of(rows, project, job)
    return row is not None and (row.starts.target == job or bool(row.starts.success))


def due_ms(table: Table, path: str) -> int | None:
    """Return from when a job may get its next run, or None if something else must happen first."""
    row = table.rows.triggered.get(path)
    if row is None or row.off is not None or row.due_ms is None:
        return None
    now_ms = table.rows.time_ms
    at_ms = row.due_ms if row.due_ms <= now_ms + PAUSE_MS_MAX else now_ms  # else the clock was set back
    if not row.starts.continuous:
        last = table.rows.runs.get(row.run)
        return None if last is not None and last.state is RunState.QUEUED else at_ms
    at_ms = max(at_ms, row.starts.first_ms)
    has_ended = max(at_ms, now_ms) > row.starts.last_ms
    return None if has_ended or is_running(table, path) else at_ms


def is_running(table: Table, path: str) -> bool:
    """Return whether a job is continuous and has an unfinished run."""
    row = table.rows.triggered.get(path)
    if row is None or not row.starts.continuous:
        return False
    return next(table.listing.newest(*path.split("/", 1)), None) is not None


def applied(table: Table, path: str, starts: Starts | None, off: Off | None) -> None:
    """Store how an applied job starts. An apply may have fixed the job, so it ends the pause after a failure.

    `off` is the job's switch if it was not triggered before.
    """
    old = table.rows.triggered.get(path)
    if starts is None:
        table.put_triggered(path, None)
        return
    if old is None or old.starts.continuous != starts.continuous:
        old = Triggered(starts, off if old is None else old.off)
    table.put_triggered(path, _without_pause(table, replace(old, starts=starts, obstacle="")))


def switch(table: Table, path: str, off: Off | None) -> None:
    """Disable a triggered job, or enable it with None.

    Disabling a job by hand closes its problem, so enabling it does not report the old failures again.
    """
    row = table.rows.triggered.get(path)
    if row is None:
        return
    was_closed = row.off is not None and row.off.reason is not OffReason.FAILURES
    failures = 0 if was_closed else row.failures
    table.put_triggered(path, _without_pause(table, replace(row, off=off, failures=failures, forgiven=failures)))


def _without_pause(table: Table, row: Triggered) -> Triggered:
    now_ms = table.rows.time_ms
    if row.starts.continuous:
        return replace(row, due_ms=max(now_ms, row.started_ms + SPACING_MS))
    return row if row.due_ms is None else replace(row, due_ms=now_ms)


def renamed(table: Table, project: str, job: str, name: str, starts: Starts | None) -> None:
    """Give a job's row its new name, and update the triggers that name the job."""
    path = f"{project}/{job}"
    row = table.rows.triggered.get(path)
    if row is not None and starts is not None:
        starts = replace(starts, success=row.starts.success)  # its spec can have an upstream job's former name
        table.put_triggered(path, None)
        table.put_triggered(f"{project}/{name}", replace(row, starts=starts))
    for other in sorted(table.triggers.after(path)):
        row = table.rows.triggered[other]
        success = tuple(dict.fromkeys(name if one == job else one for one in row.starts.success))
        table.put_triggered(other, replace(row, starts=replace(row.starts, success=success)))
        jobs = table.rows.jobs[project]
        reader = other.partition("/")[2]
        jobs[reader] = replace(jobs[reader], verdict=b"")  # its file has the old name, so the next apply must check it
        table.size(f"job/{other}", jobs[reader])


def started(table: Table, path: str, run_id: str, at_ms: int) -> None:
    """Record the run that the cluster has created for a job. It stands for all upstream successes so far."""
    row = table.rows.triggered[path]
    next_ms = table.rows.time_ms + SPACING_MS if row.starts.continuous else None
    table.put_triggered(path, replace(row, due_ms=next_ms, run=run_id, started_ms=at_ms, obstacle=""))


def run_ended(table: Table, run: Run) -> None:
    """Update the jobs that depend on the result of a run that has just ended or was marked."""
    path = f"{run.project}/{run.job}"
    row = table.rows.triggered.get(path)
    if row is not None and is_latest(row, run):
        table.put_triggered(path, _with_result(row, run, table.rows.time_ms))
    if run.state is not RunState.SUCCESS:
        return
    for other in sorted(table.triggers.after(path)):
        if table.rows.jobs[run.project][other.partition("/")[2]].namespace == run.namespace:
            row = table.rows.triggered[other]
            since_ms = table.rows.time_ms if row.due_ms is None else row.due_ms
            table.put_triggered(other, replace(row, due_ms=since_ms, cause=f"{run.job}/{run.id}"))


def exhausts_failures(row: Triggered, run: Run) -> bool:
    """Return whether a run that is just ending is the last failure that a job's `disable_after` allows."""
    is_counted = run.state in RUN_FAILED and run.origin is Origin.CONTINUOUS and row.off is None
    return is_counted and 0 < row.starts.disable_after <= row.failures - row.forgiven + 1


def is_latest(row: Triggered, run: Run) -> bool:
    """Return whether a run that has just ended is a continuous job's latest result. Marking an old run is not."""
    return row.starts.continuous and (run.reason is not Reason.MARKED or run.id in {row.run, row.failed_run})


def _with_result(row: Triggered, run: Run, now_ms: int) -> Triggered:
    next_ms = max(now_ms, min(row.due_ms or 0, now_ms + SPACING_MS))
    if run.state is RunState.SUCCESS:
        return Triggered(row.starts, row.off, next_ms, run=row.run, started_ms=row.started_ms)
    if run.state not in RUN_FAILED:
        return replace(row, due_ms=next_ms)
    if not row.failures:
        row = replace(row, failing_since_ms=now_ms)
    if run.alarmed:
        row = replace(row, alarms=(*row.alarms, run.id)[-ALARMS_MAX:])
    pause_ms = min(SPACING_MS << min(row.failures + 1, 10), PAUSE_MS_MAX)
    return replace(row, due_ms=now_ms + pause_ms, failures=row.failures + 1, failed_run=run.id, failed_ms=now_ms)
