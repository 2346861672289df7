"""People who deploy scheduled jobs, roll that back, and disable and enable them, while leaders change."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Namespace
from agent.service.auth.rights import ALL
from agent.service.jobs.changes import Changes, Settings
from agent.service.schedules.terms import terms_of
from agent.services import Service
from tests.chaos.cluster import ChaosCluster
from tests.chaos.jobs import PROJECT, SCHEDULED, scheduled
from tests.chaos.requests import Answer, Asking, Request
from tests.simulator.invariants import Violation

PAUSE_MS: Final = 25_000
EVERY_S: Final = (5, 7, 11, 19)
PEACE_MS: Final = 300_000  # after which every schedule has caught up, though some runs hang until their time is over
LATE_MS: Final = 3000
HANG_MS: Final = 90_000  # more than the time-out of a run
EVERY: Final = "every"
BY: Final = By("somebody", "a1")


class Schedulers:
    """All of them."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("schedulers")
        self._asking = Asking(cluster, self._rng)
        self._stopped = False
        if cluster.chaos.schedules and cluster.chaos.users:
            cluster.agenda.after(0, self._next)

    def _next(self) -> None:
        if self._stopped:
            return
        if not self._cluster.checks.has_jobs:  # the project says then that new schedules wait to be enabled
            self._cluster.agenda.after(1000, self._next)
            return
        name = self._rng.choice(list(SCHEDULED))
        table = self._cluster.checks.newest
        applied = table is not None and name in table.rows.jobs.get(PROJECT, {})
        ways = [self._apply, self._apply, self._disable, self._enable, self._enable, self._roll_back]
        self._check_whole()
        self._rng.choice(ways if applied else [self._apply])(name)
        self._cluster.agenda.after(PAUSE_MS * self._rng.expovariate(1) if applied else 1000, self._next)

    def _ask(self, ask: Callable[[Service], Awaitable[Answer]]) -> None:
        async def send(host: Any) -> Answer:
            return await ask(host.agent.service)

        self._asking.ask(Request("", send))

    def _apply(self, name: str) -> None:
        every_s = self._rng.choice(EVERY_S)

        settings = Settings(namespaces={name: Namespace(variables={EVERY: f"@every {every_s}s"})})
        changes = Changes(settings=settings, files={"n": [scheduled(name, every_s)]}, is_recorded=True)

        async def apply(service: Service) -> Answer:
            return (await service.applier.deploy(PROJECT, changes)).index, ""

        self._ask(apply)

    def _roll_back(self, name: str) -> None:
        """Undo one of the job's deployments, which may be a rollback, but not the one that added the job."""
        pick = self._rng.choice((0, 0, 0, 1, 2))

        async def roll_back(service: Service) -> Answer:
            own = [one for one in service.rollbacks.deployments(PROJECT, ALL) if name in one.namespaces][:-1]
            if not own:
                return service.context.replica.applied_index, ""
            back = await service.rollbacks.roll_back(PROJECT, own[pick % len(own)].stamp.number)
            self._cluster.counts["rollbacks"] += back.done.deployment is not None
            return back.done.index, ""

        self._ask(roll_back)

    def _check_whole(self) -> None:
        """Each deployment sets a job's interval and a variable to the same value."""
        table = self._cluster.checks.newest
        project = None if table is None else table.rows.projects.get(PROJECT)
        for name in SCHEDULED if table is not None and project is not None else ():
            job = table.rows.jobs.get(PROJECT, {}).get(name)
            every = project.namespaces.get(name, Namespace()).variables.get(EVERY)
            if every != (job and job.interval):
                raise Violation(f"a deployment stores everything or nothing: {name} is {job}, but its variable {every}")

    def _disable(self, name: str) -> None:
        async def disable(service: Service) -> Answer:
            context = service.context
            return (await context.propose(c.DisableSchedules(context.now_ms(), PROJECT, (name,), "so", BY))).index, ""

        self._ask(disable)

    def _enable(self, name: str) -> None:
        async def enable(service: Service) -> Answer:
            context = service.context
            terms = terms_of(PROJECT, (await service.catalog.job_blob(service.catalog.job(PROJECT, name))).job)
            return (await context.propose(c.EnableSchedules(context.now_ms(), PROJECT, {name: terms}, BY))).index, ""

        self._ask(enable)

    def look(self) -> None:
        """In peace, every schedule that is enabled is in time. Then disable all, so that the cluster comes to rest."""
        self._stopped = True
        cluster = self._cluster
        if not (cluster.chaos.schedules and cluster.chaos.users):
            return
        self._check_whole()
        until = cluster.agenda.now + PEACE_MS
        while cluster.agenda.now < until and self._behind():
            cluster.run(cluster.agenda.now + 1000)
        before = self._behind()
        if before:  # with runs that hang, few slots may not be enough to catch up
            next_ms = {name: self._next_ms(name) for name in before}
            cluster.run(cluster.agenda.now + HANG_MS)
            stopped = [name for name in self._behind() if self._next_ms(name) == next_ms.get(name)]
            if stopped:
                raise Violation(f"every tick has one run or one reason (S1): {stopped} have stopped")
        self._asking = Asking(cluster, self._rng)
        while names := self._enabled():
            for name in names:
                self._disable(name)
            cluster.run(cluster.agenda.now + 1000)

    def _enabled(self) -> list[str]:
        rows = self._cluster.checks.newest.rows if self._cluster.checks.newest is not None else None
        if rows is None:
            return []
        return [name for name in SCHEDULED if (row := rows.schedules.get(f"{PROJECT}/{name}")) is not None and row.runs]

    def _next_ms(self, name: str) -> int:
        return self._cluster.checks.schedules.next_ms(self._cluster.checks.newest, name)

    def _behind(self) -> dict[str, int]:
        """The schedules that are enabled and late, and how much."""
        table = self._cluster.checks.newest
        assert table is not None
        now_ms = min(host.wall_ms() for host in self._cluster.hosts()) - self._cluster.chaos.skew_ms
        late = {name: now_ms - self._next_ms(name) for name in self._enabled()}
        return {name: late_ms for name, late_ms in late.items() if late_ms > LATE_MS}
