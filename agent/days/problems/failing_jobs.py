"""The jobs that are not working: a continuous job's latest run failed, or a job that is due cannot start a run.

The run table is the only record. For a triggered job, the next success closes the problem, and so does disabling the
job. The problem of a stuck run ends with that run. A watcher that waits after a restore is not working either.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from agent.days.problems.problem_views import FailingJobView
from agent.days.problems.problems import PATIENCE_S
from agent.days.problems.stuck_runs import Stuck, stuck_runs
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.endings import Ending, Endings, RunEnd
from agent.lineage.job_keys import job_of
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.table import Table
from agent.runtable.ticks import held_watchers, triggered
from agent.util.timestamps import moment, timestamp

OVERDUE_MS: Final = 600_000  # how long a job may be due without getting a run


def failing_paths(table: Table, now_ms: int) -> list[str]:
    """Return the jobs that are not working, by name."""
    return sorted({*_failing_triggered(table, now_ms), *stuck_runs(table, now_ms), *held_watchers.paths(table.rows)})


def _failing_triggered(table: Table, now_ms: int) -> set[str]:
    """Return the triggered jobs that are not working, except for those that someone has disabled."""
    rows = table.rows.triggered.items()
    wanted = ((path, row) for path, row in rows if row.off is None or row.off.reason is OffReason.FAILURES)
    return {path for path, row in wanted if row.failures or overdue_since_ms(table, path, now_ms)}


def overdue_since_ms(table: Table, path: str, now_ms: int) -> int | None:
    """Return since when a job has been due, if it should have had a run long ago."""
    due_ms = triggered.due_ms(table, path)
    return due_ms if due_ms is not None and now_ms - due_ms > OVERDUE_MS and table.rows.pause is None else None


def last_failure(table: Table, path: str) -> RunEnd:
    """Return the last failed run of a continuous job, to look up its cause."""
    row = table.rows.triggered.get(path)
    return RunEnd("", 0) if row is None else RunEnd(row.failed_run, row.failed_ms)


async def failing_views(table: Table, endings: Endings, paths: Sequence[str], now_ms: int) -> list[FailingJobView]:
    """Return failing jobs as clients see them. It waits a moment for causes that are not read yet."""
    stuck = stuck_runs(table, now_ms) if paths else {}
    views = (_stuck_view(table, path, stuck[path]) if path in stuck else _view(table, path, now_ms) for path in paths)
    found = [(view, last_failure(table, path)) for path, view in zip(paths, views, strict=True)]
    runs = [run for view, run in found if view.run]
    await endings.read(runs, len(runs), PATIENCE_S)
    return [_with_cause(view, endings.get(run) or Ending()) if view.run else view for view, run in found]


def _view(table: Table, path: str, now_ms: int) -> FailingJobView:
    project, name = job_of(path)
    row = table.rows.triggered[path]
    if row.off is not None and held_watchers.is_held(row.off):
        return _held_view(table, path, row.starts.target, row.off.at_ms)
    overdue_ms = overdue_since_ms(table, path, now_ms)
    run = row.failed_run if overdue_ms is None else None
    return FailingJobView(
        project=project,
        namespace=table.rows.jobs[project][name].namespace,
        job=name,
        watcher_of=row.starts.target or None,
        since=moment(overdue_ms or row.failing_since_ms),
        failures=row.failures,
        disabled=row.off is not None,
        run=run,
        why=row.obstacle or "the leader cannot create its run; see the leader's log",
        command=f"prime run logs {run}" if run else f"prime job show {project}/{row.starts.target or name}",
    )


def _held_view(table: Table, path: str, target: str, since_ms: int) -> FailingJobView:
    project, name = job_of(path)
    return FailingJobView(
        project=project,
        namespace=table.rows.jobs[project][name].namespace,
        job=name,
        watcher_of=target,
        since=moment(since_ms),
        failures=0,
        disabled=False,
        run=None,
        why=f"the cluster was restored at {timestamp(since_ms)}; {held_watchers.WHY}",
        command=f"prime job show {project}/{target}",
    )


def _stuck_view(table: Table, path: str, stuck: Stuck) -> FailingJobView:
    project, name = job_of(path)
    return FailingJobView(
        project=project,
        namespace=table.rows.jobs[project][name].namespace,
        job=name,
        watcher_of=None,
        since=moment(stuck.since_ms),
        failures=0,
        disabled=False,
        run=None,
        why=f"run {stuck.run_id} is still active, so later runs are queued or skipped; cancel it if it hangs",
        command=f"prime run explain {stuck.run_id}",
        stuck_run=stuck.run_id,
    )


def _with_cause(view: FailingJobView, ending: Ending) -> FailingJobView:
    if view.watcher_of and ending.output_explains and ending.error_line:  # its exit code is prime's, and says nothing
        return replace(view, why=ending.error_line)
    return replace(
        view,
        why=ending.why_text or Cause.UNREAD.text,
        output=ending.output,
        exception=ending.exception,
        command=view.command if ending.output else f"prime run explain {view.run}",
    )
