"""One run: the faults, then everything heals, and what was accepted must end within a bounded time."""

from __future__ import annotations

import logging
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final
from unittest.mock import patch

from agent import outbound_http
from agent.cluster import gossip
from agent.runtable.notify import notification_delivery
from agent.runtable.table import Table
from agent.service import context
from tests.chaos import blobs, check_progress
from tests.chaos.agent import simulated_random
from tests.chaos.clients import Clients
from tests.chaos.cluster import ChaosCluster
from tests.chaos.customers import Customers
from tests.chaos.entries import Entries
from tests.chaos.nemesis import ChaosNemesis
from tests.chaos.plan import Chaos, make
from tests.chaos.schedulers import Schedulers
from tests.chaos.users import Users
from tests.runtable import invariants
from tests.simulator.invariants import Stuck, Violation
from tests.simulator.steady_state import at_rest, check_durable, states

REST_MS: Final = 900_000  # the longest run has 300 s from its submission; losses, deaths and retries come on top
LOOK_MS: Final = 500
GIVE_UP_MS: Final = 40_000  # an event: a day is too long to be waited for here


@dataclass(frozen=True, slots=True)
class Outcome:
    """What became of a run. failure: None where all went well. simulated_s: time in it. trace: if asked for."""

    chaos: Chaos
    failure: str | None
    simulated_s: float
    counts: Counter[str]
    trace: list[str] | None


class _Log(logging.Handler):
    """The product's log: a part of the trace, and where it says that it met what it has not foreseen."""

    def __init__(self, cluster: ChaosCluster) -> None:
        super().__init__(logging.INFO)
        self._cluster = cluster

    def emit(self, record: logging.LogRecord) -> None:
        """See Handler."""
        if self._cluster.trace is None and record.levelno < logging.ERROR:
            return
        fields = {key: record.__dict__[key] for key in ("agent", "run", "attempt", "error") if key in record.__dict__}
        self._cluster.note(f"log: {record.getMessage()} {fields or ''}")
        if record.levelno >= logging.ERROR:
            text = f"{record.getMessage()} {fields} {record.exc_info and record.exc_info[1]!r}"
            self._cluster.failed(f"an error of the agent itself: {text}")


@contextmanager
def _simulated(cluster: ChaosCluster) -> Iterator[None]:
    """The product's modules have the simulation's randomness and endpoints, and tell it what they log."""
    logger, handler = logging.getLogger("agent"), _Log(cluster)
    before = logger.propagate, logger.level
    logger.addHandler(handler)
    logger.propagate = False
    logger.setLevel(logging.INFO)
    patches: list[Any] = [patch.object(gossip, "random", simulated_random(cluster.chaos.random("gossip")))]
    patches.append(patch.object(context, "secrets", simulated_random(cluster.chaos.random("ids"))))
    patches.append(patch.object(outbound_http, "session", cluster.endpoints.session))
    patches.append(patch.object(notification_delivery, "GIVE_UP_MS", GIVE_UP_MS))
    patches.append(patch.object(time, "thread_time", lambda: 0.0))  # costly results are kept for longer
    for one in patches:
        one.start()
    try:
        yield
    finally:
        for one in patches:
            one.stop()
        logger.propagate, logger.level = before
        logger.removeHandler(handler)


def run(chaos: Chaos, *, traced: bool = False) -> Outcome:
    """Run a plan. Never raises: whatever goes wrong is the outcome."""
    trace: list[str] | None = [] if traced else None
    cluster: ChaosCluster | None = None
    failure = None
    try:
        cluster = ChaosCluster(chaos, trace=trace)
        with _simulated(cluster):
            _both_phases(cluster)
    except AssertionError as violation:
        failure = str(violation) or _where(violation)
    except Exception as error:
        failure = f"{type(error).__name__}: {error} at {_where(error)}"
    if cluster is None:
        return Outcome(chaos, failure, 0.0, Counter(), trace)
    for host in cluster.hosts():
        if host.node is not None:
            host.loop.kill()
    cluster.history.close()
    counts = cluster.counts + cluster.world.counts + cluster.checks.counts
    counts["entries committed"] = len(cluster.observer.truth) - 1
    counts["leaders"] = len(cluster.observer.leaders)
    return Outcome(chaos, failure, cluster.agenda.now / 1000, counts, trace)


def outcome_of(seed: int, length_s: float, *, fleet: bool = False) -> Outcome:
    """The run of one seed and its story of blobs; where it fails, the same again with its trace."""
    plan = make(seed, length_s, fleet=fleet)
    outcome = with_blobs(run(plan))
    return outcome if outcome.failure is None else with_blobs(run(plan, traced=True))


def with_blobs(outcome: Outcome) -> Outcome:
    """Add the story of blobs for the same seed, unless the run has failed."""
    if outcome.failure is not None:
        return outcome
    story = blobs.play(outcome.chaos.seed)
    trace = None if outcome.trace is None else outcome.trace + story.trace
    return replace(outcome, failure=story.failure, counts=outcome.counts + story.counts, trace=trace)


def _where(error: BaseException) -> str:
    frames = traceback.extract_tb(error.__traceback__)[-4:]
    return " < ".join(f"{frame.filename.rsplit('/', 1)[-1]}:{frame.lineno} {frame.name}" for frame in frames[::-1])


def _both_phases(cluster: ChaosCluster) -> None:
    ChaosNemesis(cluster)
    customers = Customers(cluster)
    clients, users, schedulers = Clients(cluster), Users(cluster), Schedulers(cluster)
    entries = Entries(cluster)
    cluster.run(cluster.plan.length)
    clients.stop()
    users.stop()
    customers.stop()
    cluster.heal()
    _await_right_time(cluster)
    entries.stop()
    schedulers.look()
    _rest(cluster)
    entries.check()
    if cluster.chaos.crowd and cluster.checks.has_jobs:
        check_progress.look(cluster, users)
        _rest(cluster)
    _check_end(cluster)


def _await_right_time(cluster: ChaosCluster) -> None:
    """Until the last jump of the clocks is over and mended. Raises Stuck."""
    until = cluster.agenda.now + REST_MS
    while cluster.checks.clocks.busy:
        if cluster.agenda.now >= until:
            raise Stuck("a table whose time is ahead can be mended: it is still ahead")
        cluster.run(cluster.agenda.now + LOOK_MS)


def _rest(cluster: ChaosCluster) -> None:
    """Until everything accepted has ended and every agent has the same. Raises Stuck."""
    until = cluster.agenda.now + REST_MS
    while cluster.agenda.now < until:
        cluster.run(cluster.agenda.now + LOOK_MS)
        if (
            not any(_left(host.rows.table) for host in cluster.hosts())
            and not cluster.world.running
            and len(at_rest(cluster.members)) == len(cluster.hosts()) == cluster.plan.nodes
        ):
            cluster.counts["seconds to rest"] += (cluster.agenda.now - cluster.plan.length) // 1000
            return
    left = sorted({one for host in cluster.hosts() for one in _left(host.rows.table)})
    raise Stuck(f"liveness (P1): {left} have not ended, {sorted(cluster.world.running)} run\n{states(cluster.members)}")


def _left(table: Table) -> list[str]:
    """What has not ended: runs, replays, events, ephemeral agents.

    A schedule can alert Slack for ever, and those events wait for a missing secret. They count after their deadline.
    """
    rows = table.rows
    ephemeral = (agent.id for agent in rows.agents.values() if agent.ephemeral)
    events = (one.id for one in rows.events.values() if "slack://" not in one.endpoint or one.give_up_ms < rows.time_ms)
    return [*rows.runs, *(one.id for one in rows.replays.values() if not one.final), *events, *ephemeral]


def _check_end(cluster: ChaosCluster) -> None:
    left = cluster.checks.left()
    if left:
        raise Violation(f"accepted means it will end (P1): {left}")
    tables = {host.name: host.rows.table for host in cluster.hosts()}
    images = {name: table.dump() for name, table in tables.items()}
    if len(set(images.values())) != 1 or len({host.rows.digest for host in cluster.hosts()}) != 1:
        raise Violation("same state: the tables of the agents differ")
    table = next(iter(tables.values()))
    invariants.check(table)
    cluster.checks.replays.check_end(table)
    rows = table.rows
    for run_id, state in cluster.checks.final.items():
        row = rows.finished.get(run_id)
        if row is None and run_id in cluster.checks.tests:
            continue  # it went with its project
        if row is None or row.state is not state:
            raise Violation(f"final is final (P4): {run_id} was {state}, is {row and row.state}")
    for key, run_id in cluster.checks.answers.items():
        known = rows.ticks[key] if key in rows.ticks else rows.requests[key].run_id
        if known != run_id:
            raise Violation(f"same request, same run (P2): {key} was {run_id}, is {known}")
    check_durable(cluster.observer, cluster.hosts())
