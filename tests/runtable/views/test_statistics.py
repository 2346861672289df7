"""What is counted for metrics: how much there is, and what it waits for."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import Limits, Origin, Overlap
from agent.runtable.views import statistics
from tests.runtable.builders import START_MS, Driver, task


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def test_runs_that_have_not_begun_wait_for_a_place_or_at_their_gates(driver: Driver) -> None:
    gate = GatePlan(GateKind.TICKS, "p", "k", "", (START_MS,))
    for run_id in ("r1", "r2", "r3"):
        driver.submit(run_id=run_id, max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="r4", job="gated", gates=(gate,))
    driver.submit(run_id="ended", job="other")
    seen, tally = list(driver.table.rows.runs.values()), statistics.Tally()
    driver.say(c.CancelRun(driver.now_ms, "ended", "me", "a1"))
    tally.count(seen)
    assert tally.waiting == {"place": 2, "gates": 1}
    assert tally.runs == {"queued": 4, "running": 0}
    assert tally.late == 0, "no schedule has created them"
    assert (tally.instances["pending"], tally.instances["scheduled"]) == (3, 1)
    used = statistics.used(driver.table)
    assert (used["runs_max"], used["held_max"], used["agents_max"]) == (4, 2, 1)
    assert used["bytes_max"] == driver.table.bytes_used
    assert used.keys() <= set(Limits.__struct_fields__)


def test_agents_are_alive_draining_or_lost(driver: Driver) -> None:
    assert statistics.agents(driver.table) == {"alive": 1, "draining": 0, "lost": 0}
    driver.say(c.AgentDraining(driver.now_ms, "a1", True))
    assert statistics.agents(driver.table)["draining"] == 1
    driver.say(c.AgentLost(driver.now_ms, "a1", 1))
    assert statistics.agents(driver.table)["lost"] == 1


def test_instances_that_could_start_wait_for_an_agent_a_pool_the_share_of_replays_or_a_slot(driver: Driver) -> None:
    driver.say(c.SetLimits(driver.now_ms, Limits(replay_percent=1)))
    driver.say(c.PutProject(driver.now_ms, "p", pools={"one": 1}))
    assert statistics.longest_wait_ms(driver.table, driver.now_ms) == 0
    for number in range(2):
        driver.submit(run_id=f"replay{number}", origin=Origin.REPLAY, scheduled_at_ms=number)
        driver.submit(task(pool="one"), run_id=f"pool{number}")
    driver.plan()
    driver.pass_time(5000)
    driver.submit(task(executor="docker"), run_id="nowhere")
    driver.submit(run_id="free")
    assert statistics.instances_ready(driver.table) == {"slot": 1, "pool": 1, "replays": 1, "agent": 1}
    assert statistics.longest_wait_ms(driver.table, driver.now_ms) == 5000
    assert statistics.longest_wait_ms(driver.table, 0) == 0, "a clock that was set back"
    assert statistics.pools(driver.table) == {("p", "one"): (1, 1)}


def test_of_many_pools_some_are_told_apart_and_the_others_summed_up_p12(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(statistics, "POOLS_MAX", 2)
    driver.say(c.PutProject(driver.now_ms, "q", pools={"a": 1, "b": 2}))
    driver.say(c.PutProject(driver.now_ms, "p", pools={"z": 4, "y": 8}))
    assert statistics.pools(driver.table) == {("p", "y"): (8, 0), ("p", "z"): (4, 0), ("", ""): (3, 0)}
