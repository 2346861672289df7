"""Users who run one job for several customers, now or later, and the checks of what its tasks then did."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Any, Final

from agent.service.auth.caller import Caller
from agent.service.context import NOW, JobFile, RunRequest
from agent.service.submit.runs import scoped_key
from agent.util.timestamps import moment
from tests.chaos.cluster import EPOCH_MS, ChaosCluster
from tests.chaos.engine import Work
from tests.chaos.jobs import PROJECT
from tests.chaos.requests import Answer, Asking, Request
from tests.simulator.invariants import Violation

NAME: Final = "customers"
PAUSE_MS: Final = 5000
WAITING_MAX: Final = 20
CUSTOMERS: Final = ("acme", "ACME", "globex", "globex", "initech", "initech", "umbrella", None)
ME: Final = Caller()
_JOB: Final = """
version: 3
name: customers
owner: somebody
params: {customer: {required: false}}
task: {name: container, executor: sim, config: {IMAGE: work}}
behavior: {one_per: customer, timeout: 40s, queue_timeout: 60s, start_within: 1m, on_agent_lost: fail}
"""


@dataclass(frozen=True, slots=True)
class Wish:
    """What a user has asked for. customer: None = all."""

    customer: str | None
    start_ms: int | None

    def conflicts_with(self, other: Wish) -> bool:
        return not (self.customer and other.customer) or self.customer.lower() == other.customer.lower()


class Customers:
    """The users. The checks compare their wishes with the work that began, and never read the run table's rules."""

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("customers")
        self._asking = Asking(cluster, self._rng)
        self._wishes: dict[str, Wish] = {}  # by request
        self._starts: Counter[str] = Counter()  # by run
        self._is_active = bool(cluster.chaos.customers and cluster.chaos.users)
        if self._is_active:
            cluster.world.observers.append(self._begins)
            cluster.agenda.after(0, self._next)

    def stop(self) -> None:
        """Ask for nothing more."""
        self._is_active = False
        self._asking.stop()

    def _next(self) -> None:
        if not self._is_active:
            return
        checks = self._cluster.checks
        if checks.has_jobs and NAME not in checks.newest.rows.jobs.get(PROJECT, ()):
            self._apply()
        elif checks.has_jobs and sum(1 for _ in checks.newest.listing.newest(PROJECT, NAME)) < WAITING_MAX:
            for _ in range(self._rng.choice([1, 2, 4])):
                self._run()
        self._cluster.agenda.after(PAUSE_MS * self._rng.expovariate(1), self._next)

    def _apply(self) -> None:
        async def send(host: Any) -> Answer:
            file = JobFile(f"{NAME}/job.yaml", _JOB)
            return (await host.agent.service.applier.put_jobs(PROJECT, "n", [file])).index, ""

        self._asking.ask(Request("", send))

    def _run(self) -> None:
        delay_ms = self._rng.choice([None, None, 2000, 15_000, 30_000])
        wish = Wish(self._rng.choice(CUSTOMERS), delay_ms and EPOCH_MS + self._cluster.agenda.now + delay_ms)
        key = f"c{len(self._wishes)}"
        start_at = NOW if wish.start_ms is None else moment(wish.start_ms)
        request = RunRequest(key=key, body_hash=key, params={"customer": wish.customer}, start_at=start_at)
        self._wishes[scoped_key(PROJECT, ME, key)] = wish

        async def send(host: Any) -> Answer:
            accepted = await host.agent.service.runs.submit(PROJECT, NAME, request, ME)
            return accepted.index, accepted.run.id

        self._asking.ask(Request(scoped_key(PROJECT, ME, key), send))

    def _begins(self, work: Work) -> None:
        cluster = self._cluster
        wishes = {cluster.checks.run_of_key.get(key): wish for key, wish in self._wishes.items()}
        run_id = work.intent.run_id
        wish = wishes.get(run_id)
        if wish is None:
            return
        others = [other for other, _instance in cluster.world.running if other != run_id and other in wishes]
        if overlapping := [other for other in others if wish.conflicts_with(wishes[other])]:
            cluster.broke(Violation(f"one run per value: {work.name} for {wish.customer} begins beside {overlapping}"))
        cluster.counts["starts beside another customer"] += bool(others)
        if wish.start_ms is not None:
            self._check_later_start(work, wish.start_ms)

    def _check_later_start(self, work: Work, start_ms: int) -> None:
        cluster = self._cluster
        chaos = cluster.chaos
        fastest_ms = EPOCH_MS + chaos.skew_ms + cluster.agenda.now * (1 + chaos.drift) + 1  # of clocks without jumps
        if fastest_ms < start_ms and not chaos.clocks:
            cluster.broke(Violation(f"a later run is never early: {work.name} begins before {start_ms}"))
        self._starts[work.once] += 1  # names the instance since an operator last cleared it
        if self._starts[work.once] > 1:
            cluster.broke(Violation(f"a later run starts once: {work.name} is not its first work"))
        cluster.counts["later starts"] += 1
