"""What the notifications about a tick without a run are sent with."""

from __future__ import annotations

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.files import params
from agent.leader.schedules.scheduler import Tick
from agent.runtable import commands as c
from agent.runtable.rows.model import Origin
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.notifications import notification_rules, with_deadlines
from agent.service.submit.runs import Runs
from agent.store.blobs import name_of


class TickAlerts:
    """Makes the notification rules of ticks that have no run, even if none can be made of the job."""

    def __init__(self, context: Context, catalog: Catalog, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._runs = runs

    async def rules_of(self, tick: Tick) -> c.SubmitRun:
        """Return a run without instances that has the rules of a job for a tick. Its bundle is on disk.

        Raises Refusal, BlobError.
        """
        bundle, digest = await self.stored_bundle(tick.project, tick.job)
        rules = await notification_rules(self._context, bundle, scheduled=True)
        return c.SubmitRun(
            self._context.now_ms(),
            "",
            tick.project,
            bundle.namespace,
            tick.job,
            tick.at_ms,
            Origin.SCHEDULE,
            "schedule",
            self._context.agent,
            "",
            "",
            0,
            digest,
            0,
            0,
            (),
            wants=with_deadlines(rules, tick.at_ms, bundle.job.schedule.location),
        )

    async def stored_bundle(self, project: str, name: str) -> tuple[Bundle, str]:
        """Store a bundle with the endpoints of an applied job. Return it and its hash. Raises Refusal, BlobError."""
        row = self._catalog.job(project, name)
        job = (await self._catalog.with_ticks(project, await self._catalog.job_blob(row))).job
        bundle = Bundle(
            job=job,
            project=project,
            namespace=row.namespace,
            plugins={},
            variables=self._runs.scope(project, row.namespace).variables,
            params=params.defaults(job.params),
        )
        bundle = self._catalog.with_timeline(bundle)
        data = bundles.encode(bundle)
        await self._context.store([data])
        return bundle, name_of(data)
