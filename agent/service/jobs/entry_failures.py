"""The rule that removing the entries of a job's `cron` never lets one entry's success close another's failure (P13)."""

from __future__ import annotations

from typing import Final

from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.needed_ticks import past_kind
from agent.lineage.job_keys import applied_job, record_of
from agent.runtable.rows.base_row import FOR_EVER
from agent.runtable.rows.tick_rows import ON_PURPOSE, TickState
from agent.runtable.table import Table

_SETTLED: Final = ON_PURPOSE | {TickState.NONE, TickState.FORGOTTEN, TickState.SUCCESS, TickState.SKIPPED}


def hidden_failure_problem(table: Table, project: str, job: JobSpec) -> Problem | None:
    """Return an error if a job would need only its latest tick, while a tick of its former entries lacks a success."""
    row = applied_job(table, (project, job.name))
    if row is None or not row.has_entries or not past_kind(job).closes_earlier:
        return None
    record = record_of(table, (project, job.name))
    unsettled = (span for span in record.states.back_from(FOR_EVER) if span.state not in _SETTLED)
    parts = (part for span in unsettled for part in record.dismissed.within(span.after_ms, span.through_ms))
    if all(part.state is TickState.DISMISSED for part in parts):
        return None
    message = (
        "some runs of the job's former entries are unfinished, failed or missed, "
        "and without entries the job's next success would hide them"
    )
    hint = f"let them finish, and retry or dismiss what `prime problems --job {job.name}` lists; then apply again"
    return Problem("", 1, 1, "schedule.interval", message, hint=hint)
