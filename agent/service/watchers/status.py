"""The status of watchers, for lists and metrics."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from enum import StrEnum

import msgspec

from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.model import Attempt, Origin, Reason, Run
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import variables_in
from agent.service.queries import Queries
from agent.service.watcher_reports import Reported, WatcherWarning
from agent.store.history.history import RunFilter
from agent.util.timestamps import moment
from prime._file_patterns import with_variables


class WatcherState(StrEnum):
    """What a watcher is doing."""

    DISABLED = "disabled"
    STARTING = "starting"
    WATCHING = "watching"
    BLOCKED = "blocked"
    FAILING = "failing"


class WatcherView(msgspec.Struct, frozen=True, kw_only=True):
    """The watcher of a job with `trigger.watch` or `trigger.files`.

    - `watcher`: the name of its generated job. `source`: the function, or the pattern with its variables' values.
    - `state`: `failing` if its last run or attempt has failed, and it has not read its source since.
    - `run`: its unfinished run, or else its last one.
    - `last_check_at`: when it last read its source successfully. It can be null for a while after the leader changes.
    - `blocked`: why an event is waiting in its source.
    - `note`: a warning, or a remark such as that no file has matched yet.
    - `waiting`: how many listed files have no run yet. It is null for `trigger.watch`, and before the first listing.
    - `warnings`: the latest one of each kind from the last day. The watcher's log has all of them.
    """

    job: str
    watcher: str
    namespace: str
    source: str
    state: WatcherState
    run: str | None
    last_check_at: datetime | None
    last_event_at: datetime | None
    last_event_run: str | None
    blocked: str | None
    blocked_since: datetime | None
    note: str | None
    waiting: int | None
    warnings: tuple[WatcherWarning, ...]


class WatcherStatus:
    """The use cases."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries

    async def of_project(self, project: str, reach: Reach = UNLIMITED, job: str | None = None) -> list[WatcherView]:
        """Return the watchers of a project, or that of one job, sorted by name. Raises Refusal("unknown_project")."""
        self._catalog.project(project)
        table = self._context.replica.table
        visible = reach.jobs_of(table, project)
        rows = {
            name: row
            for owner, name, row in _watchers(table)
            if owner == project and name in visible and job in (None, name, row.starts.target)
        }
        reports = await self._context.reports.of_project(project) if rows else {}
        views = []
        for name, row in sorted(rows.items()):
            report = reports.get(f"{project}/{name}", Reported())
            views.append(await self._view(project, name, visible[name].namespace, row, report))
        return views

    def measurements(self) -> Iterator[tuple[tuple[str, str], float, float]]:
        """Yield the project and job of each enabled watcher, the time of its last check or 0, and its blocked time."""
        table = self._context.replica.table
        now_ms = self._context.now_ms()
        for project, name, row in _watchers(table):
            if row.off is None:
                report = self._context.reports.own.get(f"{project}/{name}", Reported())
                since_ms = report.blocked_since_ms if _is_current(report, _run_of(table, project, name)) else None
                blocked_s = 0.0 if since_ms is None else max(0, now_ms - since_ms) / 1000
                yield (project, row.starts.target), (report.checked_ms or 0) / 1000, blocked_s

    async def _view(self, project: str, name: str, namespace: str, row: Triggered, report: Reported) -> WatcherView:
        spec = await self._catalog.applied_spec(project, name)
        source = spec.feeds.source if spec is not None and spec.feeds else ""
        events = RunFilter(
            project=project,
            namespace=namespace,
            job=row.starts.target,
            origin=Origin.EVENT.value,
            requested_by=BY_WATCHER,
        )
        last = next(iter(await self._queries.summaries(events, 1)), None)
        run = _run_of(self._context.replica.table, project, name)
        current = report if _is_current(report, run) else Reported()
        return WatcherView(
            job=row.starts.target,
            watcher=name,
            namespace=namespace,
            source=with_variables(source, variables_in(self._catalog.project(project), namespace)),
            state=_state(row, run, current),
            run=run.id if run is not None else row.run or None,
            last_check_at=None if report.checked_ms is None else moment(report.checked_ms),
            last_event_at=None if last is None else moment(last.created_at_ms),
            last_event_run=None if last is None else last.run_id,
            blocked=current.blocked or None,
            blocked_since=None if current.blocked_since_ms is None else moment(current.blocked_since_ms),
            note=current.note or None,
            waiting=current.waiting,
            warnings=current.warnings,
        )


def _watchers(table: Table) -> list[tuple[str, str, Triggered]]:
    """Return the project, name and row of each watcher."""
    parts = ((path.partition("/"), row) for path, row in table.rows.triggered.items() if row.starts.target)
    return [(project, name, row) for (project, _slash, name), row in parts]


def _run_of(table: Table, project: str, name: str) -> Run | None:
    run_id = next(table.listing.newest(project, name), None)
    return None if run_id is None else table.rows.runs[run_id]


def _is_current(report: Reported, run: Run | None) -> bool:
    """Return whether a report is from an attempt that is still running."""
    attempt = None if run is None else run.instances[0].open_attempt
    return run is not None and attempt is not None and (report.run, report.attempt) == (run.id, attempt.number)


def _state(row: Triggered, run: Run | None, current: Reported) -> WatcherState:
    if row.off is not None:
        return WatcherState.DISABLED
    if current.blocked:
        return WatcherState.BLOCKED
    if current.has_checked:
        return WatcherState.WATCHING
    task = None if run is None else run.instances[0]
    ended = [] if task is None else [attempt for attempt in task.attempts if attempt is not task.open_attempt]
    has_failed_attempt = not all(map(_was_interrupted, ended))
    return WatcherState.FAILING if row.failures or row.obstacle or has_failed_attempt else WatcherState.STARTING


def _was_interrupted(attempt: Attempt) -> bool:
    """Return whether an attempt ended because its agent was drained or restarted in an orderly way."""
    return attempt.reason is Reason.AGENT_LOST and not attempt.was_lost_abruptly
