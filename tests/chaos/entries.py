"""Someone who deploys and edits a job with one `cron` entry for even minutes and one for odd minutes."""

from __future__ import annotations

from typing import Any, Final

from agent.migrations.blobs import load_bundle
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.schedule_rows import Schedule
from agent.service.context import JobFile
from tests.chaos.cluster import ChaosCluster
from tests.chaos.jobs import PROJECT
from tests.chaos.requests import Answer, Asking, Request
from tests.simulator.invariants import Violation

NAME: Final = "schools"
PAUSE_MS: Final = 40_000
SETTLE_MS: Final = 10_000  # for the requests that are still under way at the end
BY: Final = By("somebody", "a1")
_JOB: Final = """
version: 3
name: schools
owner: somebody
params: {school: {}}
cron:
  - {cron: "*/2 * * * *", params: {school: even-EDIT}}
  - {cron: "1-59/2 * * * *", params: {school: odd-EDIT}}
task: {name: container, executor: sim, config: {IMAGE: work}}
behavior: {timeout: 40s, queue_timeout: 60s}
"""


class Entries:
    """The job's owner. The checks of limits cover that its runs take turns."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("entries")
        self._asking = Asking(cluster, self._rng)
        self._is_active = bool(cluster.chaos.entries and cluster.chaos.users)
        if self._is_active:
            cluster.agenda.after(0, self._next)

    def _schedule(self) -> Schedule | None:
        table = self._cluster.checks.newest
        return None if table is None else table.rows.schedules.get(f"{PROJECT}/{NAME}")

    def _next(self) -> None:
        if not self._is_active:
            return
        row = self._schedule()
        if row is not None and not row.runs:
            self._propose(lambda now_ms: c.EnableSchedules(now_ms, PROJECT, {NAME: row.terms}, BY))
        elif self._cluster.checks.has_jobs:
            self._apply(JobFile(f"{NAME}/job.yaml", _JOB.replace("EDIT", str(self._rng.randrange(3)))))
        is_running = row is not None and row.runs
        self._cluster.agenda.after(PAUSE_MS * self._rng.expovariate(1) if is_running else 2000, self._next)

    def _apply(self, file: JobFile) -> None:
        async def send(host: Any) -> Answer:
            return (await host.agent.service.applier.put_jobs(PROJECT, "n", [file])).index, ""

        self._asking.ask(Request("", send))

    def _propose(self, command: Any) -> None:
        async def send(host: Any) -> Answer:
            context = host.agent.service.context
            return (await context.propose(command(context.now_ms()))).index, ""

        self._asking.ask(Request("", send))

    def stop(self) -> None:
        """Disable the schedule, so that the cluster comes to rest."""
        if not self._is_active:
            return
        cluster = self._cluster
        self._is_active = False
        self._asking.stop()
        self._asking = Asking(cluster, self._rng)
        cluster.run(cluster.agenda.now + SETTLE_MS)
        while (row := self._schedule()) is not None and row.runs:
            self._propose(lambda now_ms: c.DisableSchedules(now_ms, PROJECT, (NAME,), "so", BY))
            cluster.run(cluster.agenda.now + 1000)

    def check(self) -> None:
        """Each run had the params of the entry that is due at its time."""
        cluster = self._cluster
        for run in (run for run in cluster.checks.ended.values() if run.job == NAME):
            blobs = next(iter(cluster.hosts())).agent.service.context.blobs
            school = load_bundle(blobs.get(run.bundle)).params.get("school")
            if not str(school).startswith("odd" if run.scheduled_at_ms // 60_000 % 2 else "even"):
                raise Violation(f"a run has its entry's params: {run.id} of {run.scheduled_at_ms} has {school}")
            cluster.counts["runs of entries"] += 1
