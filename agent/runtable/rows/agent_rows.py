"""The rows of agents and of their leases."""

from __future__ import annotations

from typing import Annotated

import msgspec

from agent.runtable.rows.base_row import Count, FrozenRow, Level, Row


class Agent(Row):
    """One agent of the cluster.

    Attributes:
        epoch: counts its losses and returns, from 1.
        slots: how many attempts it runs at a time; 0 = its disk is full.
        lost, lost_at_ms: whether and when it was declared lost. It gets no work until it returns, with the next epoch.
        node: its number among the members of the log; 0 = unknown.
        labels: what `constraints` are compared with.
        draining: it gets no new work, and its current work continues.
        level: the highest feature level of commands that its program understands (`codec.LEVELS`).
        unfenceable: those of `executors` whose work nothing can end after the agent's loss, so that it may continue.
        adoptable: {executor: engine} for those of `executors` whose work is not bound to the agent's host. An agent
            with the same executor and engine can adopt it.
        ephemeral: it never votes, keeps no data, and is removed when it is lost. Fixed at its first registration.
        election_ms: its election time, if that is raised; 0 = the default.
        memory_bytes: how much memory its attempts may reserve in total; 0 = no limit.
        evicted_workspaces: the names of the last workspaces that it deleted early, oldest first.
    """

    id: str
    epoch: int
    address: str
    http: str
    slots: Count
    executors: tuple[str, ...]
    version: str
    lost: bool = False
    node: Count = 0
    labels: dict[str, str] = {}
    draining: bool = False
    lost_at_ms: int | None = None
    level: Level = 1
    unfenceable: tuple[str, ...] = ()
    adoptable: dict[str, str] = {}
    ephemeral: bool = False
    election_ms: Count = 0
    memory_bytes: Count = 0
    evicted_workspaces: tuple[str, ...] = ()


class Removed(FrozenRow, frozen=True):
    """What remains of a removed agent: its id and its node number are never used again."""

    node: Count
    at_ms: int
    ephemeral: bool = False


class FormerAgent(FrozenRow, frozen=True):
    """An agent of an earlier cluster generation, with its addresses as in `Agent`."""

    id: str
    address: str
    http: str


class SavedCluster(FrozenRow, frozen=True):
    """The cluster that a snapshot was taken of.

    Attributes:
        alone: it had one agent, whose lease has no end.
        runs: how many unfinished runs it had.
    """

    agents: tuple[FormerAgent, ...]
    alone: bool
    runs: Count


class Pause(FrozenRow, frozen=True):
    """The pause of a restored cluster. saved: what must have stopped before it is resumed."""

    since_ms: int
    saved: SavedCluster


class LeaseTerms(FrozenRow, frozen=True):
    """How long an agent's attempts may run without a renewed lease, and how long it takes until they have stopped.

    Logs of earlier releases depend on these defaults. A new cluster commits its own (`agent/leases/first_terms.py`).

    Attributes:
        ttl_ms: the length of a lease.
        stop_ms: from the end of the lease, or the request to stop, to the kill.
        kill_ms: the time for detection, the engine and the death of the processes.
        rho_permille: how much faster or slower than real time a clock may run.
    """

    ttl_ms: Annotated[int, msgspec.Meta(ge=1, le=86_400_000)] = 10_000
    stop_ms: Annotated[int, msgspec.Meta(ge=0, le=86_400_000)] = 3_000
    kill_ms: Annotated[int, msgspec.Meta(ge=0, le=86_400_000)] = 2_000
    rho_permille: Annotated[int, msgspec.Meta(ge=0, le=500)] = 10

    @property
    def margin_ms(self) -> int:
        """How long after the ttl the work of a lost agent has certainly stopped, by the leader's clock.

        ttl * ((1+rho)/(1-rho) - 1) + (1+rho)/(1-rho) * (stop+kill), rounded up: the agent's clock may be slow and the
        leader's fast.
        """
        slow = 1000 - self.rho_permille
        fast = 1000 + self.rho_permille
        return -(-((fast - slow) * self.ttl_ms + fast * (self.stop_ms + self.kill_ms)) // slow)

    @property
    def loss_ms(self) -> int:
        """How long an agent must have been silent before it is declared lost: ttl + margin."""
        return self.ttl_ms + self.margin_ms


class Leases(FrozenRow, frozen=True):
    """The lease terms in force.

    Attributes:
        before: the longest terms of leases that were granted earlier. They also apply until before_until_ms.
    """

    terms: LeaseTerms = LeaseTerms()
    before: LeaseTerms | None = None
    before_until_ms: int = 0

    def loss_ms(self, now_ms: int) -> int:
        """Return how long an agent must have been silent to be lost at `now_ms`, by the longer terms that apply."""
        if self.before is None or now_ms >= self.before_until_ms:
            return self.terms.loss_ms
        return max(self.terms.loss_ms, self.before.loss_ms)
