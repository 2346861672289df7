"""Users that run the jobs of `jobs` through the product's use cases: manually, by schedule, as pipelines and replays.

They apply the jobs first, and repair what fails. Several users request the same tick, or the same limited job, at once.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from agent.days.repair.selection.request import RepairRequest
from agent.errors import Refusal
from agent.lineage.times import Tick
from agent.runtable.rows.model import Origin, tick_key
from agent.runtable.rows.replay_rows import Reprocess
from agent.service.auth.caller import Caller
from agent.service.context import RunRequest
from agent.service.jobs.job_choice import JobChoice
from agent.service.pipelines import Scope
from agent.service.replays.request import ReplayRequest
from agent.services import Service
from tests.chaos.cluster import ChaosCluster
from tests.chaos.jobs import JOBS, LIMITED, PROJECT, PROJECT_CONFIG, REPORT, SOURCE, WITH_APPROVAL, WITH_STATE
from tests.chaos.requests import Answer, Asking, Request

FIRST: Final = datetime(2023, 11, 1, tzinfo=UTC)  # of the hours that ticks are of; the simulation is later
WAITING_MAX: Final = 60  # runs that have not begun: with more, nobody asks for another
PAUSE_MS: Final = 6000
ME: Final = Caller()

Ask = Callable[[Service], Awaitable[Answer]]


class Users:
    """All of them. hour: of the newest tick of `source` that was asked for."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("users")
        self._asking = Asking(cluster, self._rng)
        self._count = 0
        self._stopped = False
        self.hour = 10
        self._ways: list[tuple[int, Callable[[], None]]] = [
            (6, self._limited),
            (8, self._tick),
            (2, self._report_tick),
            (5, self._gated),
            (2, self._pipeline),
            (6, self._replay),
            (4, self._repair),
            (2, self._cancel_replay),
            (3, self._resume_replay),
            (2, self._cancel),
            (3, self._retry),
            (2, self._retry_pipeline),
            (1, self._retry_event),
        ]
        self._jobs = (*JOBS, WITH_STATE, WITH_APPROVAL) if cluster.chaos.state else JOBS
        self._ways += [(12, self._with_state), (12, self._with_approval)] if cluster.chaos.state else []
        if cluster.chaos.users:
            cluster.agenda.after(0, self._apply)

    def stop(self) -> None:
        """Ask for nothing more by themselves, and repeat nothing of before."""
        self._stopped = True
        self._asking.stop()
        self._asking = Asking(self._cluster, self._rng)

    def _apply(self) -> None:
        if self._stopped:
            return
        # These jobs have their ticks from `_tick`; those of `schedulers` are enabled.
        config = PROJECT_CONFIG | ({"scheduler": "external"} if self._cluster.chaos.schedules else {})

        async def apply(service: Service) -> Answer:
            await service.catalog.put_project(PROJECT, config=config)
            return (await service.applier.put_jobs(PROJECT, "n", self._jobs)).index, ""

        if not self._cluster.checks.has_jobs:
            self._ask("", apply)
            self._cluster.agenda.after(5000, self._apply)
            return
        for _ in range(self._cluster.chaos.users):
            self._cluster.agenda.after(PAUSE_MS * self._rng.random(), self._next)

    def _next(self) -> None:
        if self._stopped:
            return
        if self._cluster.checks.waiting < WAITING_MAX:
            weights, ways = zip(*self._ways, strict=True)
            self._rng.choices(ways, weights)[0]()
        self._cluster.agenda.after(PAUSE_MS * self._rng.expovariate(1), self._next)

    def _ask(self, key: str, ask: Ask) -> None:
        async def send(host: Any) -> Answer:
            return await ask(host.agent.service)

        self._asking.ask(Request(key, send))

    def _new_key(self) -> str:
        self._count += 1
        return f"u{self._count}"

    def _some(self, ids: list[str]) -> str:
        return self._rng.choice(ids) if ids else "none"

    # -- runs --------------------------------------------------------------------------------------------------------

    def run(self, job: str, request: RunRequest) -> str:
        """Ask for a run. Returns the key by which it is known."""
        key = self._new_key()

        async def ask(service: Service) -> Answer:
            accepted = await service.runs.submit(PROJECT, job, _keyed(request, key), ME)
            return accepted.index, _id(accepted)

        self._ask(_scoped(key), ask)
        return _scoped(key)

    def _limited(self) -> None:
        job = self._rng.choice(LIMITED)
        for _ in range(self._rng.choice([1, 1, 2, 4])):
            self.run(job, RunRequest())

    def _with_state(self) -> None:
        self.run("cursor", RunRequest())

    def _with_approval(self) -> None:
        """Start a run. Several people look for questions later, each at any agent."""
        self.run("publish", RunRequest())
        for _ in range(3):
            self._cluster.agenda.after(12_000 * self._rng.random(), self._decide)

    def _decide(self) -> None:
        option = self._rng.choice(["Approve", "Approve", "Reject", "mark"])

        async def ask(service: Service) -> Answer:
            found, _total = await service.approvals.open(ME, 1, project=None, run_id=None)
            run_id, attempt = (found[0].run, found[0].attempt) if found else ("none", 1)
            if option == "mark":
                return (await service.run_actions.mark(run_id, "approve-container", "success", ME)).index, run_id
            sent = {"options": [option], "params": {}, "attempt": attempt}
            return (await service.approvals.decide(run_id, "approve-container", ME, **sent)).index, run_id

        if not self._stopped:
            self._ask("", ask)

    def _gated(self) -> None:
        at = hour(self.hour + self._rng.choice([-3, -2, -1, 0, 1]))
        self.run(REPORT, RunRequest(scheduled_at=at, check_dependencies=True))

    def _tick(self) -> None:
        """Several schedulers see the next tick, as old and new leaders do."""
        self.hour += 1
        at = hour(self.hour)

        async def ask(service: Service) -> Answer:
            request = RunRequest(scheduled_at=at, origin=Origin.SCHEDULE)
            accepted = await service.runs.submit(PROJECT, SOURCE, request, ME)
            return accepted.index, _id(accepted)

        for _ in range(self._rng.choice([1, 2, 3])):
            self._ask(tick_key(PROJECT, SOURCE, _ms(at), Origin.SCHEDULE), ask)

    def _report_tick(self) -> None:
        at = hour(self.hour + self._rng.choice([-2, -1, 0, 1]))
        state = self._rng.choice(["success", "success", "failed"])

        async def ask(service: Service) -> Answer:
            accepted = await service.runs.report(PROJECT, SOURCE, at, state, ME)
            return accepted.index, _id(accepted)

        self._ask("", ask)

    def _pipeline(self) -> None:
        key = self._new_key()

        async def ask(service: Service) -> Answer:
            accepted = await service.pipelines.submit(PROJECT, REPORT, Scope.UPSTREAM, _keyed(RunRequest(), key), ME)
            return accepted.index, accepted.pipeline.id

        self._ask(_scoped(key), ask)

    def _cancel(self) -> None:
        run_id = self._some(self._cluster.checks.unfinished)

        async def ask(service: Service) -> Answer:
            return (await service.run_actions.cancel(run_id, ME)).index, run_id

        self._ask("", ask)

    def _retry(self) -> None:
        run_id = self._some(list(self._cluster.checks.final)[-20:])

        async def ask(service: Service) -> Answer:
            return (await service.run_actions.retry(run_id, ME)).index, run_id

        self._ask("", ask)

    def _retry_pipeline(self) -> None:
        pipeline = self._some(list(self._cluster.checks.runs_of)[-5:])

        async def ask(service: Service) -> Answer:
            return (await service.pipelines.retry(pipeline, ME)).index, pipeline

        self._ask("", ask)

    def _retry_event(self) -> None:
        """Of those that were not delivered, by what the agent that is asked knows."""

        async def ask(service: Service) -> Answer:
            event_id = self._some([event.id for event in service.notifications.undelivered(20)])
            return (await service.notifications.retry(event_id, ME)).index, event_id

        self._ask("", ask)

    # -- replays -----------------------------------------------------------------------------------------------------

    def _replay(self) -> None:
        rng, first = self._rng, self.hour - self._rng.choice([5, 7, 9])
        self.replay(
            rng.choice([SOURCE, SOURCE, REPORT]),
            first,
            first + rng.choice([1, 2, 4]),
            downstream=rng.random() < 0.5,
            reverse=rng.random() < 0.3,
            parallel=rng.choice([1, 2, 5]),
            stop_on_failure=rng.random() < 0.2,
            reprocess=rng.choice(list(Reprocess)),
        )

    def replay(self, job: str, first: int, last: int, **how: Any) -> None:
        """Ask for one over these hours."""
        key = self._new_key()
        request = ReplayRequest(
            PROJECT, job, hour(first).isoformat(), hour(last).isoformat(), key=key, body_hash=key, **how
        )

        async def ask(service: Service) -> Answer:
            accepted = await service.replays.create(request, ME)
            return accepted.index, accepted.replay.id

        self._ask(_scoped(key), ask)

    def _repair(self) -> None:
        """Repair the last hours of `source` and `report`, or every open tick."""
        rng, key = self._rng, self._new_key()
        request = RepairRequest(
            choice=JobChoice(project=PROJECT),
            stale=rng.random() < 0.5,
            older=True,
            parallel=rng.choice([1, 4]),
            key=key,
            body_hash=key,
        )
        if rng.random() < 0.7:
            hours = range(self.hour - rng.choice([1, 3, 5]), self.hour)
            ticks = [Tick(PROJECT, job, _ms(hour(number))) for job in (SOURCE, REPORT) for number in hours]
            request = replace(request, ticks=ticks)

        async def ask(service: Service) -> Answer:
            started = await service.repairs.start(request, ME)
            if not started.parts:
                raise Refusal("nothing_to_repair", "no tick is open")  # a repetition may find some
            return started.index, started.parts[0].id

        self._ask(_scoped(key), ask)

    def _cancel_replay(self) -> None:
        replay_id = self._some(self._cluster.checks.replays.going)

        async def ask(service: Service) -> Answer:
            return (await service.replays.cancel(replay_id, ME)).index, replay_id

        self._ask("", ask)

    def _resume_replay(self) -> None:
        replay_id, failed = self._some(self._cluster.checks.replays.ended), self._rng.random() < 0.5

        async def ask(service: Service) -> Answer:
            return (await service.replays.resume(replay_id, ME, failed=failed)).index, replay_id

        self._ask("", ask)


def _keyed(request: RunRequest, key: str) -> RunRequest:
    return RunRequest(request.scheduled_at, key=key, body_hash=key, check_dependencies=request.check_dependencies)


def _scoped(key: str) -> str:
    """As `service.runs.request_key` has it."""
    return f"{ME.principal}/{PROJECT}/{key}"


def _id(accepted: Any) -> str:
    assert accepted.run is not None
    return str(accepted.run.id)


def hour(number: int) -> datetime:
    """The tick of that number."""
    return FIRST + timedelta(hours=number)


def _ms(at: datetime) -> int:
    return int(at.timestamp() * 1000)
