"""The plan of a run, derived from its seed: the simulator's plan for core, network and disks, and faults of agents."""

from __future__ import annotations

import random
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final

from agent.replication.driver import PACING
from agent.runtable.rows.agent_rows import LeaseTerms
from consensus.turns import Pacing
from tests.simulator.plan import SCHEDULED, Event, Fault, Limits, Plan

ELECTION_TICKS: Final = 6  # as `agent.replication.driver` has it
HEARTBEAT_TICKS: Final = 2  # likewise
RHO: Final = 0.01
TERMS: Final = (
    LeaseTerms(ttl_ms=4000, stop_ms=1000, kill_ms=1000, rho_permille=10),
    LeaseTerms(ttl_ms=2500, stop_ms=1500, kill_ms=800, rho_permille=10),
    LeaseTerms(ttl_ms=10_000, stop_ms=3000, kill_ms=2000, rho_permille=10),
)
LONG_TERMS: Final = LeaseTerms(ttl_ms=120_000)  # of a new cluster
LONG_SHARE: Final = 6  # with them, one of so many troubles happens, because each lasts that much longer


class Trouble(StrEnum):
    """What may go wrong above the core."""

    LONG_PAUSE = "long_pause"  # an agent stands still for longer than its lease
    LONG_CUT = "long_cut"  # an agent is cut off, one way or both, for longer than its lease
    LONG_DEATH = "long_death"  # an agent is away for longer than it takes to be lost
    SHORT_DEATH = "short_death"  # and comes back within its lease
    LEADER_CUT = "leader_cut"  # the leader is cut off from all, its own worker with it
    REBOOT = "reboot"  # a host: its work ends, its clock begins again
    SHUTDOWN = "shutdown"  # an orderly reboot: the agent stops, and later all work gets SIGTERM
    WATCHDOG_DEATH = "watchdog_death"
    ENGINE_HANGS = "engine_hangs"  # what it is asked for is done late
    NEW_TERMS = "new_terms"  # of the leases
    LATE_WORDS = "late_words"  # what was proposed is proposed again, much later
    CLOCK_JUMP = "clock_jump"  # the wall clock of one host or of all, for a while
    WRONG_TIME = "wrong_time"  # an operator accepts clocks that are ahead, and then the corrected ones
    ASSUMED_STOP = "assumed_stop"  # the work of a host ends, and an operator declares its agent lost
    SCALE_OUT = "scale_out"  # an ephemeral agent starts
    SCALE_IN = "scale_in"  # one gets SIGTERM
    HOST_DELETED = "host_deleted"  # one ends with its host
    BULK_JOIN = "bulk_join"  # several start at once, often during an election
    BULK_DEPARTURE = "bulk_departure"  # several get SIGTERM at once, likewise


RATES: Final = {  # in an hour, at most
    Trouble.LONG_PAUSE: 200.0,
    Trouble.LONG_CUT: 200.0,
    Trouble.LONG_DEATH: 120.0,
    Trouble.SHORT_DEATH: 240.0,
    Trouble.LEADER_CUT: 150.0,
    Trouble.REBOOT: 80.0,
    Trouble.WATCHDOG_DEATH: 120.0,
    Trouble.ENGINE_HANGS: 200.0,
    Trouble.NEW_TERMS: 30.0,
    Trouble.LATE_WORDS: 200.0,
    Trouble.ASSUMED_STOP: 60.0,
}
SHUTDOWN_RATE: Final = 150.0
CLOCK_RATES: Final = {Trouble.CLOCK_JUMP: 300.0, Trouble.WRONG_TIME: 60.0}
SCALING_RATES: Final = {Trouble.SCALE_OUT: 1200.0, Trouble.SCALE_IN: 700.0, Trouble.HOST_DELETED: 150.0}
BULK_RATES: Final = {Trouble.BULK_JOIN: 500.0, Trouble.BULK_DEPARTURE: 300.0}
TENSE: Final = (Trouble.LONG_CUT, Trouble.LONG_CUT, Trouble.LONG_PAUSE, Trouble.SHORT_DEATH)
LED_ANEW: Final = (Trouble.LEADER_CUT, Trouble.SHORT_DEATH, Trouble.LONG_DEATH, Trouble.LATE_WORDS)
CORE_RATES: Final = dict.fromkeys(SCHEDULED, 40.0)
CORE: Final = (  # of the simulator's faults those that leave the members alone, and that real drivers can meet
    Fault.LOSS,
    Fault.DUPLICATES,
    Fault.REORDERING,
    Fault.PARTITIONS,
    Fault.ONE_WAY,
    Fault.RING,
    Fault.ISOLATED_LEADER,
    Fault.CRASHES,
    Fault.POWER_LOSS,
    Fault.TORN,
    Fault.SLOW_DISK,
    Fault.STALLS,
    Fault.FAILED_SYNC,
    Fault.PAUSES,
    Fault.SLOW_LOOP,
    Fault.SLOW_APPLY,
    Fault.COMPACTION,
    Fault.SLOW_SNAPSHOTS,
    Fault.FAILED_SNAPSHOTS,
    Fault.TRANSFERS,
    Fault.CAMPAIGNS,
    Fault.REPORTS,
)


@dataclass(frozen=True, slots=True)
class Strike:
    """One trouble at one moment."""

    at: int
    trouble: Trouble
    salt: int


@dataclass(frozen=True, slots=True)
class Chaos:
    """A run. core: the simulator's part. terms: of the leases. drift: how far clocks are off, as a share.

    skew_ms: between wall clocks. gossip: whether words go by gossip too. heard: whether the leader gives nothing to who
    is silent. pause_ms: between a client's requests. pipelines: which share of these is for a pipeline.
    pods: which share of these has its work in an engine that the agents share (`pods`).
    users: who run the jobs of `jobs`. schedules: whether some of these run by themselves.
    crowd: whether `check_progress` looks at a crowd in the end. clocks: whether wall clocks are compared, and jump.
    scaling: whether ephemeral agents come and go. state: whether users also run jobs with state and approval.
    entries: whether a scheduled job has entries with params.
    """

    seed: int
    core: Plan
    terms: LeaseTerms
    drift: float
    skew_ms: int
    gossip: bool
    pause_ms: int
    patience_ms: int
    strikes: tuple[Strike, ...] = field(default=())
    pipelines: float = 0.0
    pods: float = 0.0
    users: int = 0
    crowd: bool = False
    schedules: bool = False
    customers: bool = False  # whether users run a job with `one_per`, and start some of its runs later
    clocks: bool = False
    scaling: bool = False
    state: bool = False
    entries: bool = False
    pacing: Pacing = PACING

    def random(self, name: str) -> random.Random:
        """A source of its own for each purpose."""
        return random.Random(f"chaos/{self.seed}/{name}")


def make(seed: int, length_s: float = 600.0, *, fleet: bool = False) -> Chaos:
    """The plan of a seed. In a quarter of them clocks jump too, a fifth has long leases, and another quarter scales.

    Half of those that scale have delayed learners. With `fleet`, every seed has them.
    """
    plan = _steady(seed, length_s)
    plan = with_shutdowns(replace(plan, customers=plan.schedules))
    plan = replace(plan, state=plan.schedules)  # both need the newest release
    plan = replace(plan, entries=plan.schedules)
    if seed % 5 == 4:
        plan = replace(plan, terms=LONG_TERMS, strikes=plan.strikes[::LONG_SHARE])
    if seed % 4 == 3:
        plan = with_jumps(plan)
    if fleet or seed % 8 == 2:
        return with_delayed_learners(plan)
    return with_scaling(plan) if seed % 4 == 2 else plan


def with_shutdowns(plan: Chaos, an_hour: float = SHUTDOWN_RATE) -> Chaos:
    """A plan in which hosts also reboot in an orderly way."""
    rng = plan.random("shutdowns")
    steps = [Strike(at, Trouble.SHUTDOWN, rng.getrandbits(32)) for at in _times(rng, an_hour, plan.core.length)]
    return replace(plan, strikes=tuple(sorted((*plan.strikes, *steps), key=lambda one: one.at)))


def patching(seed: int, length_s: float = 60.0) -> Chaos:
    """Nothing but frequent shutdowns, with leases that most of them stay within."""
    plan = replace(tense(seed, length_s), terms=TERMS[2], strikes=())
    return with_shutdowns(plan, an_hour=2000.0)


def with_delayed_learners(plan: Chaos) -> Chaos:
    """A plan with so many ephemeral agents that they take turns. They join and leave in bulk."""
    plan = with_scaling(plan)
    rng, length = plan.random("delayed learners"), plan.core.length
    steps = [Strike(1000, Trouble.BULK_JOIN, rng.getrandbits(32))]
    for trouble, rate in BULK_RATES.items():
        steps += [Strike(at, trouble, rng.getrandbits(32)) for at in _times(rng, rate, length)]
    pacing = rng.choice([Pacing(per_heartbeat=1, snapshots_max=1), Pacing(per_heartbeat=2, snapshots_max=2), PACING])
    return replace(plan, pacing=pacing, strikes=tuple(sorted((*plan.strikes, *steps), key=lambda one: one.at)))


def with_scaling(plan: Chaos) -> Chaos:
    """A plan with ephemeral agents. It has the newest release, and three founders, which the autopilot leaves alone."""
    rng, length = plan.random("scaling"), plan.core.length
    rates = SCALING_RATES.items()
    steps = [Strike(at, one, rng.getrandbits(32)) for one, rate in rates for at in _times(rng, rate, length)]
    strikes = tuple(sorted((*plan.strikes, *steps), key=lambda one: one.at))
    return replace(plan, core=replace(plan.core, nodes=3), scaling=True, schedules=True, strikes=strikes)


def with_jumps(plan: Chaos) -> Chaos:
    """A plan with jumps of wall clocks. An operator can accept them only in a cluster of the newest release."""
    rng, length = plan.random("clocks"), plan.core.length
    rates = CLOCK_RATES if plan.schedules else {Trouble.CLOCK_JUMP: CLOCK_RATES[Trouble.CLOCK_JUMP]}
    jumps = [Strike(at, one, rng.getrandbits(32)) for one, rate in rates.items() for at in _times(rng, rate, length)]
    return replace(plan, clocks=True, strikes=tuple(sorted((*plan.strikes, *jumps), key=lambda one: one.at)))


def _steady(seed: int, length_s: float) -> Chaos:
    rng = random.Random(f"chaos/{seed}/plan")
    length = int(length_s * 1000)
    share = rng.choice([0.15, 0.3, 0.5])
    return Chaos(
        seed=seed,
        core=_core(seed, rng, share, length),
        terms=rng.choice(TERMS),
        drift=rng.choice([RHO, RHO, RHO / 2]),
        skew_ms=rng.choice([0, 500, 5000]),
        gossip=rng.random() < 0.3,
        pause_ms=rng.choice([1000, 4000, 15_000]),
        patience_ms=rng.choice([1500, 6000]),
        strikes=tuple(_strikes(seed, rng, share, length)),
        users=random.Random(f"chaos/{seed}/how many users").choice([0, 1, 2, 4]),
        crowd=seed % 3 == 0,
        schedules=random.Random(f"chaos/{seed}/schedules").random() < 0.5,
        pods=random.Random(f"chaos/{seed}/pods").choice([0, 0.3, 1]),
    )


def tense(seed: int, length_s: float = 120.0) -> Chaos:
    """Nothing but what leads to losses, often: for bugs that are there on purpose."""
    plan, length = _steady(seed, length_s), int(length_s * 1000)
    rng = plan.random("tense")
    strikes = [Strike(at, one, rng.getrandbits(32)) for one in TENSE for at in _times(rng, 500.0, length)]
    core = replace(plan.core, nodes=3, clients=4, faults=frozenset(), events=())
    strikes.sort(key=lambda one: one.at)
    return replace(
        plan,
        core=core,
        terms=TERMS[0],
        drift=RHO,
        gossip=False,
        pause_ms=1000,
        strikes=tuple(strikes),
        users=0,
        pods=0,
        schedules=False,
    )


def led_anew(seed: int, length_s: float = 120.0) -> Chaos:
    """Users alone, and leaders that are cut off, die and return: for what is proposed late, and by several."""
    plan, length = _steady(seed, length_s), int(length_s * 1000)
    rng = plan.random("led anew")
    strikes = [Strike(at, one, rng.getrandbits(32)) for one in LED_ANEW for at in _times(rng, 150.0, length)]
    core = replace(plan.core, nodes=3, clients=0, faults=frozenset(), events=())
    strikes.sort(key=lambda one: one.at)
    plan = replace(plan, core=core, terms=TERMS[0], gossip=False, strikes=tuple(strikes))
    return replace(plan, users=6, crowd=seed % 3 == 0, schedules=seed % 2 == 1)


def with_customers(seed: int, length_s: float = 90.0) -> Chaos:
    """As `led_anew`, for limits per value and later starts."""
    return replace(led_anew(seed, length_s), customers=True, schedules=True, users=1, crowd=False)


def _core(seed: int, rng: random.Random, share: float, length: int) -> Plan:
    faults = frozenset(one for one in CORE if rng.random() < share)
    events = [
        Event(at, fault, rng.getrandbits(32))
        for fault in CORE
        if fault in faults and fault in SCHEDULED
        for at in _times(rng, CORE_RATES[fault], length)
    ]
    return Plan(
        seed=seed,
        nodes=rng.choice([2, 3, 3, 3, 3, 4, 5]),
        length=length,
        election_ticks=ELECTION_TICKS,
        heartbeat_ticks=HEARTBEAT_TICKS,
        clients=rng.choice([1, 2, 4]),
        keys=1,
        think=0,
        limits=Limits(),
        faults=faults,
        strength={fault: 0.5 * rng.random() for fault in Fault},
        events=tuple(sorted(events, key=lambda one: one.at)),
    )


def _strikes(seed: int, rng: random.Random, share: float, length: int) -> list[Strike]:
    strikes = [
        Strike(at, trouble, rng.getrandbits(32))
        for trouble in RATES
        if rng.random() < 2 * share
        for at in _times(rng, RATES[trouble], length)
    ]
    return sorted(strikes, key=lambda one: one.at)


def _times(rng: random.Random, an_hour: float, length: int) -> list[int]:
    rate = an_hour * (0.2 + 0.8 * rng.random()) / 3_600_000
    at, times = rng.expovariate(rate), []
    while at < length:
        times.append(int(at))
        at += rng.expovariate(rate)
    return times
