"""An engine that all agents share and that runs on no host. Its work continues when an agent is lost (P3).

A request of a dead agent may arrive late, when another agent already looks for the work. Users may delete work without
telling prime.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from agent.runtable.rows.model import Attempt
from executors.base import AttemptSpec, Outcome, Started
from tests.chaos.engine import Engine, SimulatedExecutor, Work, World
from tests.chaos.loop import SimulatedLoop
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster, Host

KIND: Final = "pods"
ENGINE: Final = "the only one"


class Place:
    """Where the engine is: nothing ever happens to it."""

    name, boot = KIND, 1

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("pods")

    def boottime_s(self) -> float:
        """By its own clock."""
        return self._cluster.agenda.now / 1000

    def wall_ms(self) -> int:
        """The same, from any beginning."""
        return self._cluster.agenda.now

    def engine_ms(self) -> float:
        """How long a request is on its way: mostly not at all, at times for longer than anybody waits."""
        late = self._rng.random() < 0.1 and not self._cluster.endpoints.calm
        return self._rng.uniform(1000, 15_000) if late else self._rng.uniform(2, 50)

    def death_ms(self) -> float:
        """What SIGKILL takes."""
        return 100.0

    def later(self, seconds: float, call: Callable[..., object], *args: object) -> None:
        """Call when so much has passed."""
        self._cluster.agenda.after(round(1000 * seconds), call, *args)


class Pods(Engine):
    """The engine."""

    def __init__(self, cluster: ChaosCluster, world: World) -> None:
        place: Any = Place(cluster)
        super().__init__(place, world)
        self._cluster = cluster
        self._host: Host | None = None
        self._began: dict[str, str] = {}  # the agent that has begun it, by name

    def start_by(self, host: Host, spec: AttemptSpec) -> Started:
        """Start once, however late it comes."""
        self._host = host
        self._before_another_looks(host, spec.name)
        return self.start(replace(spec, not_after_s=math.inf))

    def attach(self, name: str, *, late: bool) -> Started | None:
        """See `Executor.attach`. late: the not-after is over, so who finds nothing now can rely on it."""
        work = self.works.get(name)
        if work is None and late:
            self.never.setdefault(name, "the start came after its not-after")
        return Started(name, work.begun_ms) if work is not None else None

    def _begins(self, work: Work) -> None:
        assert self._host is not None
        self.world.begin(self._host, work)
        self._began[work.name] = self._host.name
        chance = zlib.crc32(work.name.encode()) >> 12
        if chance % 6 == 0:
            self.site.later(0.001 * (chance % 8000), self._delete, work)

    def _delete(self, work: Work) -> None:
        """Somebody does, behind everybody's back."""
        self.world.counts["pods deleted"] += work.outcome is None
        self._ended(work, Outcome(None, "executor_error", "somebody has deleted it"))
        self.works.pop(work.name, None)

    def _before_another_looks(self, host: Host, name: str) -> None:
        """The worst moment for a pod to be deleted: its start is on record."""
        work = self.works.get(name)
        if work is not None and self._began[name] != host.name and zlib.crc32(name.encode()) % 3 == 0:
            self._delete(work)

    def adopt(self, host: Host, name: str) -> Started | None:
        """See `Adoptable.adopt`."""
        self._before_another_looks(host, name)
        work = self.works.get(name)
        if work is None:
            self.never.setdefault(name, "another agent was to go on with it, and found no start")
            self.world.counts["pods not found by who was to go on"] += 1
            return None
        self.world.counts["pods taken over"] += 1
        return Started(name, work.begun_ms)

    def stop_by(self, host: Host, name: str, grace_s: float) -> None:
        """Stop one, for the agent that has it."""
        attempt = self._of_another(host, name)
        if attempt is not None and attempt.stop_wanted is None:
            self._cluster.broke(Violation(f"left alone (P3): {host.name} stops {name}, which {attempt.agent} has"))
        self.stop(name, grace_s)

    def remove_by(self, host: Host, name: str) -> None:
        """As `SimulatedExecutor.remove`."""
        attempt = self._of_another(host, name)
        if attempt is not None:
            self._cluster.broke(Violation(f"left alone (P3): {host.name} removes {name}, which {attempt.agent} has"))

    def _of_another(self, host: Host, name: str) -> Attempt | None:
        """An open attempt that another agent has, by the newest table."""
        work, table = self.works.get(name), self._cluster.checks.newest
        run = table.rows.runs.get(work.intent.run_id) if work is not None and table is not None else None
        if work is None or run is None:
            return None
        instance = run.instance(work.intent.instance)
        assert instance is not None
        attempt = instance.attempts[work.intent.number - 1]
        return attempt if attempt.open and attempt.agent != host.name else None


class PodExecutor(SimulatedExecutor):
    """`executors.base.Adoptable` for one process of an agent. What it asks for is carried out without it as well."""

    kind = KIND
    fenceable = False
    engine_id = ENGINE

    def __init__(self, pods: Pods, host: Host, loop: SimulatedLoop) -> None:
        super().__init__(pods, loop)
        self._pods, self._host = pods, host

    async def start(self, spec: AttemptSpec) -> Started:
        """See `Executor`."""
        self._host.pods_until_s[spec.name] = (self._host.boot, spec.not_after_s)
        return await self._ask(lambda: self._pods.start_by(self._host, spec))

    async def attach(self, name: str, directory: Path) -> Started | None:
        """See `Executor`."""
        boot, until_s = self._host.pods_until_s.get(name, (0, 0.0))
        late = boot != self._host.boot or self._host.boottime_s() > until_s
        return await self._ask(lambda: self._pods.attach(name, late=late))

    async def adopt(self, name: str, directory: Path, facts: Mapping[str, str] | None) -> Started | None:
        """See `Adoptable`."""
        return await self._ask(lambda: self._pods.adopt(self._host, name))

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:
        """See `Executor`."""
        await self._ask(lambda: self._pods.stop_by(self._host, name, grace_s))
        work = self._pods.works.get(name)
        if work is not None:
            await self._ended(work)

    async def remove(self, name: str, directory: Path) -> None:
        """See `Executor`."""
        await self._ask(lambda: self._pods.remove_by(self._host, name))
