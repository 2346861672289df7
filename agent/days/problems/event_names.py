"""The words for the event that started a run."""

from __future__ import annotations

from agent.runtable.rows.audit import BY_SUCCESS, BY_TASK
from agent.runtable.rows.model import Origin, Run


def event_name(run: Run) -> str:
    """Return the words for the event of a run: with its key, its task, or the run that it repeats."""
    if run.requested_by.startswith(BY_TASK):
        return f"started by {run.requested_by.removeprefix(BY_TASK)}"
    if run.requested_by.startswith(BY_SUCCESS):
        job, _slash, run_id = run.requested_by.removeprefix(BY_SUCCESS).partition("/")
        return f"after run {run_id} of {job}"
    if run.start_at_ms is not None:
        return f"requested by {run.requested_by} for a later start"
    if run.repeats:  # the id of the run that it has replaced
        return f"the event of run {run.repeats}" if run.origin is Origin.EVENT else f"in place of run {run.repeats}"
    return run.audit[0].parse().argument  # the first entry of a webhook's run names the event
