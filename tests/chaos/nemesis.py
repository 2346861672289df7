"""Injects the faults of a plan into hosts, clocks and engines, besides the simulator's faults."""

from __future__ import annotations

import random
from collections.abc import Callable
from types import SimpleNamespace
from typing import Final, cast

from agent.errors import PrimeError, Refusal
from agent.leases.manager import Leases
from agent.runtable import codec
from agent.runtable import commands as c
from tests.chaos.cluster import ChaosCluster, Host
from tests.chaos.plan import TERMS, Strike, Trouble
from tests.simulator.nemesis import Nemesis, _between
from tests.simulator.operators import Operators

LATE_WORDS: Final = 8  # at once
SETTLED_MS: Final = 15_000  # after a cut: every start that was under way is over
KILL_MS: Final = 1000  # in a shutdown, from SIGTERM until the rest is killed
_NO_OPERATORS = SimpleNamespace(wipe=None, change_one=None, change_several=None)  # members stay


class ChaosNemesis(Nemesis):
    """See the module."""

    def __init__(self, cluster: ChaosCluster) -> None:
        super().__init__(cluster, cast("Operators", _NO_OPERATORS))
        self._chaos = cluster
        self._lasting = False
        self._troubles: dict[Trouble, Callable[[random.Random], bool]] = {
            Trouble.LONG_PAUSE: self._long_pause,
            Trouble.LONG_CUT: self._long_cut,
            Trouble.LONG_DEATH: self._long_death,
            Trouble.SHORT_DEATH: self._short_death,
            Trouble.LEADER_CUT: self._leader_cut,
            Trouble.REBOOT: self._reboot,
            Trouble.SHUTDOWN: self._shutdown,
            Trouble.WATCHDOG_DEATH: self._watchdog_death,
            Trouble.ENGINE_HANGS: self._engine_hangs,
            Trouble.NEW_TERMS: self._new_terms,
            Trouble.LATE_WORDS: self._late_words,
            Trouble.CLOCK_JUMP: cluster.checks.clocks.jump,
            Trouble.WRONG_TIME: cluster.checks.clocks.wrong_time,
            Trouble.ASSUMED_STOP: self._assumed_stop,
            Trouble.SCALE_OUT: cluster.autoscaler.add,
            Trouble.SCALE_IN: cluster.autoscaler.terminate,
            Trouble.HOST_DELETED: cluster.autoscaler.kill,
            Trouble.BULK_JOIN: self._bulk_join,
            Trouble.BULK_DEPARTURE: self._bulk_departure,
        }
        for strike in cluster.chaos.strikes:
            cluster.agenda.at(strike.at, self._trouble, strike)

    def _trouble(self, strike: Strike) -> None:
        rng = random.Random(strike.salt)
        self._lasting = True
        hit = self._troubles[strike.trouble](rng)
        self._lasting = False
        self._chaos.counts[strike.trouble if hit else f"{strike.trouble} without effect"] += 1

    def _span(self, rng: random.Random, low: float, high: float) -> float:
        """See Nemesis; what lasts, lasts as long as a lease and its margin, more or less."""
        if not self._lasting:
            return super()._span(rng, low, high)
        return self._chaos.chaos.terms.loss_ms * rng.uniform(0.5, 2.0)

    def _host(self, rng: random.Random) -> Host | None:
        return cast("Host | None", self._victim(rng))

    def _bulk_join(self, rng: random.Random) -> bool:
        self._perhaps_elect_soon(rng)
        return self._chaos.autoscaler.grow_to()

    def _bulk_departure(self, rng: random.Random) -> bool:
        self._perhaps_elect_soon(rng)
        return self._chaos.autoscaler.terminate_half(rng)

    def _perhaps_elect_soon(self, rng: random.Random) -> None:
        """Half of the time, crash the leader around the moment at which it changes the members."""
        at, leader = self._chaos.agenda.now + rng.randrange(800), self._chaos.leader()
        if leader is not None and at < self._chaos.plan.length and rng.random() < 0.5:
            self._chaos.agenda.at(at, self._chaos.crash, leader, rng.randrange(200, 3000))
            self._chaos.counts["bulk changes during an election"] += 1

    def _long_pause(self, rng: random.Random) -> bool:
        host = self._host(rng)
        if host is None or host.paused or not host.watchdog.alive:
            return False
        self._chaos.pause(host, self._span(rng, 0, 0))
        return True

    def _long_cut(self, rng: random.Random) -> bool:
        nodes = self._nodes(rng)
        pairs = _between(nodes[:1], nodes[1:])
        way = rng.choice([0, 0, 1, 2])  # both ways, or it is not heard, or it does not hear
        return self._cut(rng, [pair for pair in pairs if way == 0 or (pair[0] == nodes[0]) == (way == 1)])

    def _leader_cut(self, rng: random.Random) -> bool:
        return self._isolate_leader(rng)

    def _long_death(self, rng: random.Random) -> bool:
        host = self._host(rng)
        if host is not None:
            self._chaos.crash(host, self._span(rng, 0, 0))
        return host is not None

    def _short_death(self, rng: random.Random) -> bool:
        host = self._host(rng)
        if host is not None:
            self._chaos.crash(host, self._chaos.chaos.terms.ttl_ms * rng.uniform(0.02, 0.7))
        return host is not None

    def _reboot(self, rng: random.Random) -> bool:
        host = self._host(rng)
        if host is None or not host.watchdog.alive:
            return False
        self._chaos.crash(host, self._span(rng, 0, 0) * rng.choice([0.2, 1]))
        host.reboot()
        self._chaos.note(f"{host.id} reboots")
        return True

    def _shutdown(self, rng: random.Random) -> bool:
        """As systemd does it. The agent usually returns before it is declared lost, and reports what it finds."""
        host = self._host(rng)
        if host is None or not host.watchdog.alive:
            return False
        signal_ms = rng.choice([50, 500, 3000])
        self._chaos.crash(host, signal_ms + KILL_MS + self._span(rng, 0, 0) * rng.choice([0.05, 0.2, 1]))
        self._chaos.note(f"{host.id} shuts down")
        self._chaos.agenda.after(signal_ms, self._while_down, host, host.engine.shut_down)
        self._chaos.agenda.after(signal_ms + KILL_MS, self._while_down, host, host.reboot)
        return True

    def _while_down(self, host: Host, step: Callable[[], None]) -> None:
        """Take a step of a shutdown, unless the end of the faults has started the agent again."""
        if host.node is None and not host.gone:
            step()

    def _assumed_stop(self, rng: random.Random) -> bool:
        """Its host loses power, or is cut off and has its work ended by hand. It may return within its lease."""
        host = self._host(rng)
        if host is None or not host.watchdog.alive:
            return False
        if rng.random() < 0.5:
            self._chaos.crash(host, rng.uniform(3000, 20_000))
            host.reboot()
            self._chaos.agenda.after(rng.randrange(2000), self._assume, host, rng)
        else:
            others = [other.id for other in self._chaos.hosts() if other is not host]
            self._cuts += 1
            self._chaos.network.blocked = frozenset(_between([host.id], others))
            self._chaos.agenda.after(SETTLED_MS, self._end_and_assume, host, rng, self._cuts)
            self._chaos.agenda.after(SETTLED_MS + rng.randrange(10_000), self._mend, self._cuts)
        return True

    def _end_and_assume(self, host: Host, rng: random.Random, cut: int) -> None:
        if cut == self._cuts and self._chaos.network.blocked:  # else it may be starting work again
            host.engine.reboot()
            self._assume(host, rng)

    def _assume(self, gone: Host, rng: random.Random) -> None:
        asked = rng.choice([host for host in self._chaos.hosts() if host is not gone])
        if asked.agent is not None and asked.agent.leases is not None and not asked.paused:
            self._chaos.note(f"an operator declares {gone.id} lost")
            epoch = gone.ephemeral_epoch or asked.rows.table.rows.agents.get(gone.name, gone.row()).epoch
            asked.loop.create_task(self._state(asked.agent.leases, c.AssumeStopped(asked.wall_ms(), gone.name, epoch)))

    async def _state(self, leases: Leases, command: c.AssumeStopped) -> None:
        try:
            await leases.assume_stopped(command)
        except Refusal as refusal:
            self._chaos.counts[f"assumed stops refused with {refusal.code}"] += 1

    def _watchdog_death(self, rng: random.Random) -> bool:
        """Not together with its agent, nor while that stands still: that is the residue (ARCHITECTURE.md, 8)."""
        host = self._host(rng)
        if host is None or host.paused or not host.watchdog.alive or host.watchdog.agent is None:
            return False
        self._chaos.note(f"the watchdog of {host.id} is killed")
        host.watchdog.kill()
        return True

    def _engine_hangs(self, rng: random.Random) -> bool:
        host = rng.choice(self._chaos.hosts())
        host.engine_hangs_until = self._chaos.agenda.now + rng.choice([1000, 6000, 20_000])
        self._chaos.note(f"the engine of {host.id} hangs")
        return True

    def _new_terms(self, rng: random.Random) -> bool:
        host = self._host(rng)
        if host is None or host.agent is None:
            return False
        command = c.SetLeaseTerms(host.wall_ms(), rng.choice([self._chaos.chaos.terms, *TERMS]))
        host.loop.create_task(self._propose(host, command))
        return True

    def _late_words(self, rng: random.Random) -> bool:
        """Whoever leads proposes again what earlier leaders and repeated requests have said: it does nothing more."""
        said = [data for data in self._chaos.checks.said if not self._is_ahead(data)]
        leaders = [host for host in self._chaos.hosts() if host.agent is not None and host.driver.leads]
        for data in rng.sample(said, min(LATE_WORDS, len(said))) if leaders else ():
            leaders[0].driver.submit(data)
        return bool(said and leaders)

    def _is_ahead(self, data: bytes) -> bool:
        """Whether a command has a wrong time that was mended since. A leader restamps it, but its driver does not."""
        command, table = codec.decode(data), self._chaos.checks.newest
        return command is not None and table is not None and command.time_ms > table.rows.time_ms

    async def _propose(self, host: Host, command: codec.AnyCommand) -> None:
        assert host.agent is not None
        try:
            await host.agent.replica.propose(command)
        except PrimeError:
            self._chaos.counts["new terms not taken"] += 1
