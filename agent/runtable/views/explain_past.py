"""Explanations of runs that depend on their past (P11): which tick decides, and what an operator can do."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.model import FinishedRow, Past, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.past import Before, past_of, tick_before
from agent.runtable.table import Table
from agent.runtable.ticks.tick_runs import ENDED_AS
from agent.runtable.views.tick_names import BY_TIME, TickWords
from agent.util.timestamps import timestamp
from agent.util.wording import worded

TICK_BEFORE: Final = "the run of the tick before"
_COMING: Final = {
    TickState.FOLLOWING: "is waiting for the upstream job",
    TickState.DUE: "is about to be scheduled",
}
_WITHOUT_RUN: Final = {
    TickState.FOLLOWED_FAILED: "has no run, because the upstream job failed",
    TickState.FORGOTTEN: "has no known result, because the job's tick record reached its size limit",
}


def why_behind(table: Table, run: Run, words: TickWords = BY_TIME) -> str:
    """Explain a run that waits for its past."""
    before = past_of(table, run)
    between = 0
    while before is not None and isinstance(before.row, Run) and before.row.behind:
        before = past_of(table, before.row)
        between = between + 1
    others = f", behind {between} other run{'s' if between > 1 else ''}" if between else ""
    past = describe_past(table, run, before, words)
    return f"waiting for an earlier {worded('tick')}{others} (behavior.depends_on_past): {past}"


def describe_past(table: Table, run: Run, before: Before | None, words: TickWords = BY_TIME) -> str:
    """Describe a tick before a run, and what to do if it keeps later runs from starting."""
    if before is None:
        return "there is no earlier run"
    at = timestamp(before.tick_ms)
    key = f"{run.project}/{run.job}"
    day = words.day(key, before.tick_ms)
    subject = day or f"the tick {at}"
    if before.row is not None:
        subject = f"run {before.run_id} of {day or at}"
    if before.done:
        return f"{subject} is complete"
    if isinstance(before.row, Run):
        return f"{subject} is {before.row.state}"
    if before.state in _COMING:
        return f"{subject} {_COMING[before.state]}"
    job = f"{run.job} --project {run.project}"
    without = f"To continue without it: `prime run import {job} --at {at} --state success`"
    if before.row is None:
        what = _WITHOUT_RUN.get(before.state) or f"finished as {ENDED_AS.get(before.state, before.state)}"
        command = words.command(key, before.tick_ms, before.tick_ms)
        return f"{subject} {what}. Run it with `{command}`. {without}"
    first_id, first = _first_cause(table, before.run_id, before.row)
    first_tick = words.day(key, first.scheduled_at_ms) or timestamp(first.scheduled_at_ms)
    rerun = f"To unblock later runs, rerun it with `prime repair {job}`"
    return f"run {first_id} of {first_tick} finished as {first.state}. {rerun}. {without}"


def _first_cause(table: Table, run_id: str, past: FinishedRow) -> tuple[str, FinishedRow]:
    """Return the run because of which a run has ended, or the run itself if it ended for a reason of its own."""
    while past.past is Past.WAITED:
        before = tick_before(table, past.project, past.job, past.scheduled_at_ms, None)
        if before is None or not isinstance(before.row, FinishedRow) or before.done:
            break
        run_id = before.run_id
        past = before.row
    return run_id, past
