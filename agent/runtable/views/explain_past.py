"""Explanations of runs that depend on their past (P11): which run decides, and what an operator can do."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.model import FinishedRow, Past, Run
from agent.runtable.runs.past import has_done_its_work, past_run
from agent.runtable.table import Table
from agent.util.timestamps import timestamp

TICK_BEFORE: Final = "the run of the tick before"


def why_behind(table: Table, run: Run) -> str:
    """Explain a run that waits for its past."""
    found, between = past_run(table, run), 0
    while found is not None and isinstance(found[1], Run) and found[1].behind:
        found, between = past_run(table, found[1]), between + 1
    others = f", as {between} earlier run{'s do' if between > 1 else ' does'}" if between else ""
    return f"waits for its past{others} (behavior.depends_on_past): {describe_past(table, found)}"


def describe_past(table: Table, found: tuple[str, Run | FinishedRow] | None) -> str:
    """Describe a result of `past_run`, and what to do if it keeps later runs from starting."""
    if found is None:
        return "there is no earlier run"
    run_id, past = found
    at = timestamp(past.scheduled_at_ms)
    if has_done_its_work(past):
        return f"run {run_id} of {at} has done its work"
    if not isinstance(past, FinishedRow):
        return f"run {run_id} of {at} is {past.state}"
    first_id, first = _first_cause(table, run_id, past)
    return (
        f"run {first_id} of {timestamp(first.scheduled_at_ms)} ended as {first.state}. `prime run retry {first_id}` "
        "repeats it, and later runs follow. To go on without it: "
        f"`prime run import {past.job} --project {past.project} --at {at} --state success`"
    )


def _first_cause(table: Table, run_id: str, past: FinishedRow) -> tuple[str, FinishedRow]:
    """Return the run because of which a run has ended, or the run itself if it ended for a reason of its own."""
    while past.past is Past.WAITED:
        found = past_run(table, past)
        if found is None or not isinstance(found[1], FinishedRow) or has_done_its_work(found[1]):
            break
        run_id, past = found[0], found[1]
    return run_id, past
