"""The idempotency keys of requests: a repetition gets the result of the first request (P2)."""

from __future__ import annotations

from typing import Final

from agent.runtable import commands as c
from agent.runtable.rows.model import Request
from agent.runtable.table import Table

RECHECK_MS: Final = 3_600_000  # the time until the next check of a key whose runs are unfinished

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


def forget_if_over(table: Table, key: str) -> None:
    """Delete a key whose time is over, once everything that its request created has ended. Else check again later."""
    rows = table.rows
    request = rows.requests[key]
    replay = rows.replays.get(request.run_id)
    unfinished = request.run_id in rows.runs or (replay is not None and not replay.final)
    if unfinished or not table.pipelines.get(request.run_id, set()).isdisjoint(rows.runs):
        rows.requests[key] = Request(request.body_hash, request.run_id, rows.time_ms + RECHECK_MS)
        table.deadlines.add_request(key)
    else:
        del rows.requests[key]
