"""The runs of continuous jobs and of jobs with `trigger.success`, made from the job as it is applied now."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Final

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timing.window import Interval
from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_SUCCESS
from agent.runtable.rows.model import NEVER, Origin
from agent.runtable.rows.triggered_rows import Triggered
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest, new_id
from agent.service.jobs.catalog import Catalog
from agent.service.submit.instance_plans import without_sensors
from agent.service.submit.runs import Runs, this_second
from agent.service.submit.scheduled_runs import SCHEDULE
from agent.util.timestamps import milliseconds, moment

_UNRENDERED: Final = RunRequest(origin=Origin.EVENT)  # a template error fails the run, which is then reported


class TriggeredRuns:
    """Makes runs for the leader's loop (`leader/triggered_runs.py`)."""

    def __init__(self, context: Context, catalog: Catalog, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._runs = runs

    async def make(self, project: str, name: str) -> c.SubmitRun:
        """Return a job's next run, once everything that it needs is on disk. Raises Refusal, BlobError."""
        context = self._context
        job = self._catalog.job(project, name)
        row = context.replica.table.rows.triggered.get(f"{project}/{name}")
        if row is None:
            raise Refusal("stale", f"job {name} was changed", 409)
        at = this_second(context)
        blob = await self._catalog.job_blob(job)
        request = replace(_UNRENDERED, interval=_data_interval(row, at)) if is_dag(blob.job) else _UNRENDERED
        prepared = await self._runs.prepare(project, job.namespace, blob, request, at)
        await context.store([bundles.encode(prepared.bundle)], also=prepared.bundle.blobs, names=[prepared.digest])
        requester = BY_SUCCESS + row.cause
        return prepared.command(
            context,
            SCHEDULE if row.starts.continuous else Caller(principal=requester, name=requester),
            Origin.CONTINUOUS if row.starts.continuous else Origin.EVENT,
            run_id=new_id(),
            scheduled_at_ms=milliseconds(at),
            instances=without_sensors(prepared.plans),
            depends_on_past=False,
        )


def _data_interval(row: Triggered, at: datetime) -> Interval | None:
    """Return the data interval of a continuous DAG's run, which begins at the previous run or at the start date."""
    start_ms = row.starts.first_ms if row.started_ms == NEVER else row.started_ms
    return Interval(moment(start_ms), at) if NEVER < start_ms < milliseconds(at) else None
