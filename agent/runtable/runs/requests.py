"""The idempotency keys of requests: a repetition gets the result of the first request (P2)."""

from __future__ import annotations

from typing import Final

from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.model import Request, TableImage
from agent.runtable.rows.state_rows import NO_STATE
from agent.runtable.table import Table
from agent.runtable.ticks.triggered import watcher_of

RECHECK_MS: Final = 3_600_000  # the time until the next check of a key whose runs are unfinished
SKEW_MS: Final = 60_000  # a run's scheduled time is rounded, and comes from its agent's clock

Submission = c.SubmitRun | c.SubmitPipeline | c.CreateReplay | c.CreateRepair


def earlier_result(table: Table, cmd: Submission) -> tuple[str, str] | None:
    """Return the result of an earlier request with the same key, or None.

    Returns:
        "duplicate" or, after a request with another body, "idempotency_conflict". Then the id of the run, pipeline or
        replay that the earlier request got.
    """
    request = table.rows.requests.get(cmd.request) if cmd.request else None
    if request is None:
        return None
    return ("duplicate" if request.body_hash == cmd.body_hash else "idempotency_conflict"), request.run_id


def refuse(table: Table, cmd: Submission) -> str | None:
    """Return "table_full" if there is no room for another key (P12), or None."""
    full = cmd.request and len(table.rows.requests) >= table.rows.limits.requests_max
    return "table_full" if full else None


def remember(table: Table, cmd: Submission, result_id: str) -> None:
    """Store the result of an accepted request under its key, if it has one."""
    if cmd.request:
        rows = table.rows
        rows.requests[cmd.request] = Request(cmd.body_hash, result_id, rows.time_ms + cmd.keep_ms)
        table.deadlines.add_request(cmd.request)


def renew(table: Table, cmd: c.RenewRequest) -> str:
    """Keep a key longer. It is never shortened, and one that has expired stays forgotten."""
    request = table.rows.requests.get(cmd.request)
    if request is not None and request.keep_ms < table.rows.time_ms + cmd.keep_ms:
        _keep(table, cmd.request, cmd.keep_ms)
    return "ok"


def forget_if_over(table: Table, key: str) -> None:
    """Delete a key whose time is over, once everything that its request created has ended. Else check again later."""
    rows = table.rows
    request = rows.requests[key]
    replay = rows.replays.get(request.run_id)
    unfinished = request.run_id in rows.runs or (replay is not None and not replay.final)
    if unfinished or not table.pipelines.get(request.run_id, set()).isdisjoint(rows.runs):
        _keep(table, key, RECHECK_MS)
    elif key.startswith(BY_WATCHER) and _will_be_read_again(rows, request):
        _keep(table, key, rows.limits.request_keep_ms)
    else:
        del rows.requests[key]


def _keep(table: Table, key: str, keep_ms: int) -> None:
    request = table.rows.requests[key]
    table.rows.requests[key] = Request(request.body_hash, request.run_id, table.rows.time_ms + keep_ms)
    table.deadlines.add_request(key)


def _will_be_read_again(rows: TableImage, request: Request) -> bool:
    """Return whether a watcher's saved cursor may still precede an event, so that only its key prevents a second run.

    For example, a call that is interrupted on Friday is repeated on Monday. Such keys must leave room for others (P12).
    """
    run = rows.finished.get(request.run_id)
    if run is None or 4 * len(rows.requests) > rows.limits.requests_max:
        return False
    path = f"{run.project}/{watcher_of(rows, run.project, run.job)}"
    watcher = rows.triggered.get(path)
    if watcher is None or not watcher.starts.has_cursor:
        return False
    return (rows.states.get(path, NO_STATE).at_ms or 0) <= run.scheduled_at_ms + SKEW_MS
