"""One seed: a project, some weeks of users and dying agents, and the checks beside them."""

from __future__ import annotations

import asyncio
import logging
import random
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from agent import outbound_http
from agent.days.alerts import problem_alerts
from agent.days.reconciler import reconciler as repair_reconciler
from agent.days.tables import doubts
from agent.leader.schedules import tick_deadlines
from agent.service import context
from agent.worker.recovery import orphans
from tests.chaos.agent import simulated_random
from tests.chaos.mutants import Patch, patched
from tests.days.warehouse import check_repair, check_results
from tests.days.warehouse.api import Api
from tests.days.warehouse.check_starts import Start, check_limit
from tests.days.warehouse.check_waits import Waits
from tests.days.warehouse.cluster import Cluster
from tests.days.warehouse.model import Load, Model, Wrong
from tests.days.warehouse.tasks import Tasks
from tests.days.warehouse.timetables import DAY, HOUR, MINUTE, SECOND, ms_of
from tests.days.warehouse.users import Users
from tests.days.warehouse.work import Doors

BEGINS: Final = ("2026-03-02", "2026-03-23", "2026-10-19", "2026-10-26")  # a week before clocks change
UNWIPED_DAYS: Final = 5  # a repair learns of a deleted workspace only by failing, and the last one must not fail
SLOT: Final = 30 * MINUTE  # every tick is at a multiple of it
GUARD_MS: Final = 0  # each pass of the reconciler is its guard, which logs an error for a job that nothing has woken


@dataclass(frozen=True)
class Focus:
    """What a search fixes, which each seed otherwise draws. With fewer days it checks more repairs in the same time.

    Attributes:
        followers: the share of jobs with `schedule.after`.
        burst: users do many things just before the last repair; each number gives other ones. 0 = they do not.
        busy: tasks are at work when the last repair is planned.
        varied: the seed decides about `burst` and `busy`. Jobs get new revisions, as in every ninth other seed.
    """

    days: int = 14
    finished_max: int | None = None
    followers: float | None = None
    burst: int = 0
    busy: bool = False
    varied: bool = False


ANY: Final = Focus()


@dataclass(frozen=True)
class Outcome:
    """The result of a seed. story: what explains the failure. everything: all that has happened."""

    seed: int
    failure: str | None
    story: list[str]
    everything: list[str]
    counts: Counter[str]
    cpu_s: float


class Simulation:
    """The parts of one seed."""

    def __init__(self, seed: int, sought: str, focus: Focus) -> None:
        self._sought, self._focus = sought, focus
        rng = self._rng = random.Random(f"{seed} cluster")
        begin_ms, failing = ms_of(f"{rng.choice(BEGINS)}T09:10:00Z"), rng.choice([0.04, 0.1, 0.2])
        self.seed, self.model = seed, Model(self._now)
        self.tasks = Tasks(self.model, seed, failing)
        slots, finished_max = rng.choice([2, 4]), rng.choice([8, 30, 200_000])
        wipes_until_ms = (focus.days - UNWIPED_DAYS) * DAY
        self.cluster = Cluster(begin_ms, slots, focus.finished_max or finished_max, self.tasks, wipes_until_ms)

    def _now(self) -> int:
        return self.cluster.now()

    def run(self) -> None:
        """Simulate all weeks. Raises what goes wrong."""
        cluster = self.cluster
        cluster.start()
        self._api = Api(cluster.front.service, self.model.counts)
        self._waits = Waits(self.model, self._api)
        self._records = check_results.Records(self.model, self._api)
        self.tasks.started = self._started
        life = cluster.front.spawn(self._live())
        while cluster.broken is None and not life.done():
            cluster.agenda.run(cluster.agenda.now + 10 * MINUTE)
        if cluster.broken is not None:
            raise cluster.broken

    @contextmanager
    def _judging(self) -> Iterator[None]:
        try:
            yield
        except Wrong as wrong:
            if self._sought in str(wrong):
                self.cluster.broke(wrong)

    def _started(self, load: Load, first: bool) -> None:
        with self._judging():
            check_limit(self.model, load)
        if first:
            self.cluster.front.spawn(self._check_start(load))

    async def _check_start(self, load: Load) -> None:
        await asyncio.sleep(1)  # the user who has caused it gets the response first
        with self._judging():
            await Start(self.model, self._api, load).check()

    async def _live(self) -> None:
        revisions = self._focus.varied or self.seed % 9 == 7
        users, rng = Users(self.model, self._api, self.seed, self._focus.followers, revisions=revisions), self._rng
        end_ms = self.model.now() + self._focus.days * DAY
        await users.begin()
        while self.model.now() < end_ms:
            if rng.random() < 0.1:
                await self._kill()
            await self._sleep(rng.randint(1, 14), 10 * MINUTE)
            await users.act()
            while users.repeated:
                with self._judging():
                    await check_results.check_repeated(self.model, self._api, users.repeated.pop())
            await self._sleep(0, 15 * MINUTE + 30 * SECOND)  # work begins and ends at full minutes
            await self._look()
            if rng.random() < 0.1 or revisions:
                await self._check_records()
        if self._focus.burst:
            hectic = random.Random(f"{self.seed} {self._focus.burst} {self._focus.days}")
            self.tasks.failing = hectic.choice([0.1, 0.3, 0.5])
            await users.burst(hectic, partial(self._sleep, offset_ms=10 * MINUTE))
        if revisions:  # before the last repair mends them
            await self._sleep(1, 15 * MINUTE + 30 * SECOND)
            await self._check_records()
        if self._sought in check_repair.RULE:
            await self._repair(users)
        await self._check_records()

    async def _repair(self, users: Users) -> None:
        """End all troubles, and repair everything."""
        self.tasks.calm()
        await users.resume_all()
        await self._sleep(8, 10 * MINUTE)  # for agents to return, and commands to be tried again
        await asyncio.sleep(30)  # runs time out at full minutes; none may do so between the plan and its start
        await check_repair.until_idle(self.model)
        if self._focus.busy:
            await users.stir(partial(self._sleep, offset_ms=10 * MINUTE))
            await asyncio.sleep(90)
        with self._judging():
            await check_repair.check(self.model, self._api, users.start_repair)
            await check_repair.check_backfill(self.model, self._api, users.start_repair)

    async def _check_records(self) -> None:
        with self._judging():
            await self._records.look()

    async def _sleep(self, slots: int, offset_ms: int) -> None:
        """Sleep until a time after a later half hour. Users keep away from ticks, so the model knows their order."""
        now = self.model.now()
        await asyncio.sleep((now - now % SLOT + slots * SLOT + offset_ms - now) / 1000)

    async def _look(self) -> None:
        with self._judging():
            await check_results.check_runs(self.model, self._api)
        for _ in range(2):
            for wrong in await self._waits.look():
                with self._judging():
                    raise wrong
            if not self._waits.suspects:
                break
            await asyncio.sleep(60)

    async def _kill(self) -> None:
        """Kill an agent or all of them, while they are busy with a tick."""
        rng, cluster, now = self._rng, self.cluster, self.model.now()
        due = [tick for table in self.model.jobs for tick in self.model.between(table, now, now + 6 * HOUR)]
        await self._sleep((min(due, default=now + SLOT) - now + now % SLOT) // SLOT, rng.randrange(60))
        alive = [host for host in cluster.workers if host.alive]
        if len(alive) < len(cluster.workers) or rng.random() < 0.3:
            down_ms = rng.choice([MINUTE, 5 * HOUR, 30 * HOUR])
            self.model.tell("", f"the cluster is down for {down_ms // MINUTE} minutes", lasting=True)
            for host in alive:
                cluster.kill(host, down_ms, power=rng.random() < 0.5)
            await asyncio.sleep(down_ms / 1000 + 60)
        else:
            host, power = rng.choice(alive), rng.random() < 0.5
            self.model.tell("", f"{host.name} {'loses its power' if power else 'is killed'}")
            cluster.kill(host, rng.choice([MINUTE, 3 * HOUR]) if power else 5 * SECOND, power=power)
        self.model.counts["deaths"] += 1


class _Errors(logging.Handler):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(logging.ERROR)
        self._cluster = cluster

    def emit(self, record: logging.LogRecord) -> None:
        """See Handler."""
        self._cluster.failed(self.format(record))


@contextmanager
def simulated(cluster: Cluster, seed: int) -> Iterator[None]:
    """Give the product the simulation's ids and network. Loops that only look again now and then do so rarely."""
    logger = logging.getLogger("agent")
    patches: list[Patch] = [
        (context, "secrets", simulated_random(random.Random(f"{seed} ids"))),
        (outbound_http, "session", Doors(cluster.tasks).session),
        (repair_reconciler, "AGAIN_MS", DAY),
        (repair_reconciler, "GUARD_MS", GUARD_MS),
        (orphans, "CHECK_S", DAY / 1000),
        (tick_deadlines, "FOLLOWER_MS", 6 * HOUR),
        (problem_alerts, "LOOK_S", 6 * HOUR / 1000),
        (doubts, "LOOK_S", 6 * HOUR / 1000),
        (time, "thread_time", lambda: 0.0),  # costly results are kept for longer
        (logger, "handlers", [_Errors(cluster)]),
        (logger, "propagate", False),
    ]
    for name, module in list(sys.modules.items()):
        if name.startswith("agent.leader.") and hasattr(module, "WAIT_MAX_S"):
            patches.append((module, "WAIT_MAX_S", DAY / 1000))
    with patched(patches), closing(cluster):
        yield


def run(seed: int, sought: str = "", focus: Focus = ANY) -> Outcome:
    """Simulate a seed. Never raises: whatever goes wrong is the outcome.

    sought: a broken rule ends the simulation only if its message has this text.
    """
    focus = replace(focus, burst=1 + seed % 3, busy=seed % 2 == 1) if focus.varied else focus
    began_s, simulation = time.process_time(), Simulation(seed, sought, focus)
    model, failure, story = simulation.model, None, []
    with simulated(simulation.cluster, seed):
        try:
            simulation.run()
        except Wrong as wrong:
            failure, story = str(wrong), model.story(wrong.tables)
        except Exception as error:
            failure, story = "".join(traceback.format_exception(error, limit=-6)), model.story(model.jobs)
        everything = model.story()
    model.counts["entries"] = simulation.cluster.table.rows.index
    return Outcome(seed, failure, story, everything, model.counts, time.process_time() - began_s)
