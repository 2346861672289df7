"""Pools, weights and the share of replays (R16)."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.assignment.pools import slots_of
from agent.runtable.rows.audit import By
from agent.runtable.rows.model import InstanceKind, Limits, Origin
from agent.runtable.views import statistics
from tests.runtable.builders import START_MS, Driver, hook, mentions, task


@pytest.fixture
def driver() -> Driver:
    driver = Driver().found(slots=10)
    driver.say(c.PutProject(START_MS, "p", pools={"db": 2}))
    return driver


def given_out(driver: Driver) -> list[str]:
    return [one.run_id for one in driver.plan() if isinstance(one, c.Assign)]


def test_a_pool_gives_no_more_than_its_slots_and_passes_by_nobody_else(driver: Driver) -> None:
    for number in range(4):
        driver.submit(task(pool="db"), run_id=f"r{number}")
    driver.submit(run_id="free")
    assert sorted(given_out(driver)) == ["free", "r0", "r1"]
    assert mentions(driver.why(run_id="r2"), "db", "2 of 2", "r0/bq2bq", "r1/bq2bq", 1)
    driver.start("bq2bq", "r0")
    driver.end("bq2bq", run_id="r0")
    assert given_out(driver) == ["r2"]


def test_apply_judges_a_pool_again(driver: Driver) -> None:
    for number in range(2):
        driver.submit(task(pool="db", pool_slots=2), run_id=f"r{number}")
    assert given_out(driver) == ["r0"]
    assert driver.say(c.Assign(START_MS, "r1", "bq2bq", 1, "a1", 1)).code == "stale"


def test_a_pool_that_is_not_there_or_too_small_is_told_of_p11(driver: Driver) -> None:
    driver.submit(task(pool="dbs"), run_id="r1")
    driver.submit(task(pool="db", pool_slots=3), run_id="r2")
    driver.submit(task(pool="db"), run_id="r3", project="p")
    assert given_out(driver) == ["r3"]
    assert mentions(driver.why(run_id="r1"), "dbs", "p", "pool.dbs")
    assert mentions(driver.why(run_id="r2"), "db", 2, 3)
    driver.say(c.PutProject(START_MS, "p", pools={"db": 4, "dbs": 1}))
    assert sorted(given_out(driver)) == ["r1", "r2"]


def size(driver: Driver, slots: int | None, pool: str = "db", why: str = "", project: str = "p") -> str:
    return driver.say(c.SetPool(driver.now_ms, project, pool, slots, why, By("alice", "a1"))).code


def test_slots_that_an_operator_sets_apply_until_they_are_reset(driver: Driver) -> None:
    for number in range(6):
        driver.submit(task(pool="db"), run_id=f"r{number}")
    assert size(driver, 3, why="a new index") == "ok"
    assert given_out(driver) == ["r0", "r1", "r2"]
    assert mentions(driver.why(run_id="r3"), "3 of 3", "alice", "a new index")
    driver.say(c.PutProject(START_MS, "p", pools={"db": 9}))
    assert (given_out(driver), statistics.pools(driver.table)) == ([], {("p", "db"): (3, 3)})
    assert statistics.waiting_for_pools(driver.table) == {("p", "db"): 3}
    assert size(driver, 0) == "ok"
    assert mentions(driver.why(run_id="r3"), 0, "alice", "prime pool set")
    assert size(driver, None) == "ok"
    assert given_out(driver) == ["r3", "r4", "r5"]
    assert [entry.what for entry in driver.table.rows.changes] == [
        "set pool/p/db to 3: a new index", "set pool/p/db to 0", "reset pool/p/db",
    ]  # fmt: skip


def test_waiting_replays_count_for_their_pool_only_where_there_is_one(driver: Driver) -> None:
    for number in range(9):
        driver.submit(run_id=f"r{number}", origin=Origin.REPLAY, scheduled_at_ms=START_MS + number)
    assert statistics.waiting_for_pools(driver.table) == {}
    assert size(driver, 1, "replay") == "ok"
    assert statistics.waiting_for_pools(driver.table) == {("p", "replay"): 9}


def test_a_missing_pool_can_be_set_and_an_unset_one_is_not_reset(driver: Driver) -> None:
    driver.submit(task(pool="dbs"))
    assert size(driver, 1, "dbs") == "ok"
    assert given_out(driver) == ["r1"]
    assert (size(driver, None), size(driver, 1, project="q")) == ("unknown_pool", "unknown_project")
    assert slots_of(driver.table, ("q", "db")) is None
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert (size(driver, 1), size(driver, 2, "dbs"), size(driver, None, "dbs")) == ("table_full", "ok", "ok")


def test_many_holders_are_told_of_in_short_p11(driver: Driver) -> None:
    driver.say(c.PutProject(START_MS, "p", pools={"db": 5}))
    for number in range(6):
        driver.submit(task(pool="db"), run_id=f"r{number}")
    driver.plan()
    told = driver.why(run_id="r5")
    assert mentions(told, "5 of 5", "r0/bq2bq", "r1/bq2bq", "r2/bq2bq", "2 more")
    assert "r3" not in told


def test_replays_take_half_of_all_slots_and_hold_up_no_other_run_of_their_job(driver: Driver) -> None:
    for number in range(9):
        driver.submit(run_id=f"r{number}", origin=Origin.REPLAY, scheduled_at_ms=START_MS + number)
    driver.submit(run_id="manual")
    found = given_out(driver)
    assert (len(found), "manual" in found) == (6, True)
    assert mentions(driver.why(run_id="r8"), "replays", 5)


def test_a_project_may_give_its_replays_less(driver: Driver) -> None:
    driver.say(c.PutProject(START_MS, "p", pools={"replay": 1}))
    for number in range(3):
        driver.submit(run_id=f"r{number}", origin=Origin.REPLAY, scheduled_at_ms=START_MS + number)
    driver.submit(task(pool="replay"), run_id="r3", origin=Origin.REPLAY, scheduled_at_ms=START_MS + 3)
    assert given_out(driver) == ["r0"]
    assert mentions(driver.why(run_id="r1"), "replay", "1 of 1", "r0/bq2bq")


def test_one_slot_is_enough_for_a_replay_to_go_on_p1() -> None:
    driver = Driver().found(slots=1)
    driver.submit(origin=Origin.REPLAY)
    assert given_out(driver) == ["r1"]


@pytest.mark.no_cover  # measured, it takes three times as long
def test_the_heavier_goes_first_and_starves_nobody() -> None:
    driver = Driver().found(slots=1)
    for number in range(60):
        driver.submit(task(weight=1), job="light", run_id=f"l{number}")
        driver.submit(task(weight=9), job="heavy", run_id=f"h{number}")
    served = []
    for _ in range(60):
        (run_id,) = given_out(driver)
        driver.start("bq2bq", run_id)
        driver.end("bq2bq", run_id=run_id)
        served.append(run_id[0])
    assert served.count("h") > 30
    assert 0 < served.count("l") < 30


def test_weights_count_within_one_step_and_end_with_what_waits() -> None:
    driver = Driver().found(slots=100)
    plans = tuple(hook(f"h{number}", InstanceKind.PRE, weight=5) for number in range(10))
    driver.submit(*plans, run_id="heavy", job="heavy")
    driver.submit(task(weight=1), run_id="light")
    found = given_out(driver)
    assert (len(found), found.count("light")) == (11, 1)
