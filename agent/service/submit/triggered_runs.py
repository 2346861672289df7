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
from agent.service.queries import Queries
from agent.service.submit.instance_plans import without_sensors
from agent.service.submit.runs import Runs, this_second
from agent.service.submit.scheduled_runs import SCHEDULE
from agent.store.history.history import RunFilter
from agent.util.timestamps import milliseconds, moment

IMPORTS_MAX: Final = 1000  # the last imports of a DAG, among which it looks for its newest run (P12)
_UNRENDERED: Final = RunRequest(origin=Origin.EVENT)  # a template error fails the run, which is then reported


class TriggeredRuns:
    """Makes runs for the leader's loop (`leader/triggered_runs.py`)."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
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
        request = _UNRENDERED
        if is_dag(blob.job):
            request = replace(request, interval=_data_interval(await self._position_ms(project, name, row, at), at))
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

    async def _position_ms(self, project: str, name: str, row: Triggered, at: datetime) -> int:
        """Return where a DAG continues: at its previous run or its start date, unless Airflow has run it since."""
        own_ms = row.starts.first_ms if row.started_ms == NEVER else row.started_ms
        if not row.starts.continuous:
            return own_ms
        since = range(own_ms, milliseconds(at) + 1)
        like = RunFilter(project=project, job=name, origin=Origin.EXTERNAL.value, scheduled_ms=since)
        imported = await self._queries.summaries(like, IMPORTS_MAX)
        return max([own_ms, *(run.scheduled_at_ms for run in imported)])


def _data_interval(start_ms: int, at: datetime) -> Interval | None:
    """Return the data interval of a continuous DAG's run."""
    return Interval(moment(start_ms), at) if NEVER < start_ms < milliseconds(at) else None
