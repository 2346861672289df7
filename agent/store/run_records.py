"""Conversion between a run and the history's row."""

from __future__ import annotations

from agent.runtable.rows.model import Run
from agent.runtable.runs.lifecycle import FinishedRun
from agent.runtable.table import unpack_run
from agent.store.errors import HistoryError
from agent.store.history import history
from agent.store.history.summaries import RunSummary


def history_row(index: int, ordinal: int, finished: FinishedRun) -> history.HistoryRow:
    """Return the history's row of a run that ended at (index, ordinal)."""
    run = finished.run
    assert run.finished_at_ms is not None
    return history.HistoryRow(
        index=index,
        ordinal=ordinal,
        run_id=run.id,
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        origin=run.origin.value,
        state=run.state.value,
        reason=run.reason.value if run.reason is not None else None,
        requested_by=run.requested_by,
        scheduled_at_ms=run.scheduled_at_ms,
        created_at_ms=run.created_at_ms,
        started_at_ms=run.started_at_ms,
        finished_at_ms=run.finished_at_ms,
        record=finished.record,
        pipeline=run.pipeline,
    )


def run_of(row: history.HistoryRow) -> Run:
    """Return the run in a history row. Raises HistoryError for a record of a later version."""
    run = unpack_run(row.record)
    if run is None:
        raise HistoryError(f"this version cannot read the record of run {row.run_id}; use the version that wrote it")
    return run


def summary_of(run: Run) -> RunSummary:
    """Return a run without its instances, whether it has ended or not."""
    times = run.scheduled_at_ms, run.created_at_ms, run.started_at_ms, run.finished_at_ms
    return RunSummary(run.id, run.project, run.job, run.origin, run.state, *times)
