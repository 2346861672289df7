"""Free slots of a pool are kept for the instance whose turn it is, and for no instance that cannot use them."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.assignment.planner import plan
from agent.runtable.rows.model import InstancePlan, Origin, Reason
from agent.runtable.table import Table
from agent.runtable.views import statistics
from tests.runtable.builders import START_MS, Driver, mentions, sensor, task


def with_pool(slots: int = 10, **pools: int) -> Driver:
    driver = Driver().found(slots=slots)
    driver.say(c.PutProject(START_MS, "p", pools={"db": 4, **pools}))
    return driver


def ask(driver: Driver, job: str, count: int, plan: InstancePlan, origin: Origin = Origin.MANUAL) -> None:
    for number in range(count):
        driver.now_ms += 1
        run_id = f"{job}{number}"
        driver.submit(plan, run_id=run_id, job=job, origin=origin, scheduled_at_ms=driver.now_ms, checked=False)


def given_out(driver: Driver) -> list[str]:
    commands = plan(driver.table, driver.now_ms)
    assert all(driver.say(command, checked=False).ok for command in commands)
    return [command.run_id for command in commands if isinstance(command, c.Assign)]


def before(driver: Driver, run_id: str, running: list[str], between: Callable[[], object] = lambda: None) -> list[str]:
    """End one attempt at a time, the oldest first. Return the runs that were assigned before this one."""
    order: list[str] = []
    while run_id not in order:
        driver.end("bq2bq", run_id=running.pop(0))
        between()
        found = given_out(driver)
        running += found
        order += found
    return order[: order.index(run_id)]


@pytest.mark.parametrize(("small", "wide", "passed_most"), [(1, 100, 2), (1, 1, 1), (100, 1, 12)])
def test_an_instance_that_needs_the_whole_pool_gets_it(small: int, wide: int, passed_most: int) -> None:
    driver = with_pool()
    ask(driver, "small", 30, task(pool="db", weight=small))
    running = given_out(driver)
    ask(driver, "wide", 1, task(pool="db", pool_slots=4, weight=wide))
    assert len(before(driver, "wide0", running)) <= passed_most


def test_heavy_instances_that_need_the_whole_pool_leave_lighter_ones_their_turn() -> None:
    driver = with_pool()
    ask(driver, "wide", 30, task(pool="db", pool_slots=4, weight=100))
    running = given_out(driver)
    ask(driver, "small", 1, task(pool="db"))
    assert len(before(driver, "small0", running)) <= 12


def test_neither_a_new_leader_nor_work_outside_the_pool_takes_the_turn_away() -> None:
    def passed_by(*, disturbed: bool) -> int:
        driver = with_pool(slots=6)
        ask(driver, "small", 4, task(pool="db", weight=5))
        running = given_out(driver)
        ask(driver, "wide", 1, task(pool="db", pool_slots=4))
        ask(driver, "more", 25, task(pool="db", weight=5))
        ask(driver, "other", 25 * disturbed, task(weight=9))

        def elect() -> None:
            driver.table = Table.load([driver.table.dump()]) if disturbed else driver.table

        return sum(run_id.startswith("more") for run_id in before(driver, "wide0", running, elect))

    assert passed_by(disturbed=True) == passed_by(disturbed=False) < 25


def test_others_take_the_slots_that_are_not_needed_while_it_waits_for_its_agent() -> None:
    driver = with_pool()
    driver.up("gpu", 1, labels={"gpu": "yes"})
    ask(driver, "busy", 1, task(labels={"gpu": "yes"}))
    given_out(driver)
    ask(driver, "wide", 1, task(pool="db", pool_slots=3, labels={"gpu": "yes"}))
    ask(driver, "small", 3, task(pool="db"))
    assert given_out(driver) == ["small0"]
    driver.end("bq2bq", run_id="busy0")
    assert given_out(driver) == ["wide0"]


def test_the_turn_moves_on_within_one_step() -> None:
    driver = with_pool()
    ask(driver, "small", 4, task(pool="db"))
    ask(driver, "wide", 1, task(pool="db", pool_slots=4))
    assert given_out(driver) == ["small0"]


@pytest.mark.parametrize(
    "wide",
    [
        task(pool="db", pool_slots=5),
        task(pool="db", pool_slots=4, executor="docker"),
        task(pool="db", pool_slots=4, labels={"gpu": "no"}),
    ],
)
def test_an_instance_that_can_never_start_keeps_nothing(wide: InstancePlan) -> None:
    driver = with_pool()
    ask(driver, "wide", 1, wide)
    ask(driver, "small", 4, task(pool="db"))
    assert len(given_out(driver)) == 4


@pytest.mark.parametrize("how", ["lost", "draining", "full disk", "silent"])
def test_an_instance_whose_only_agent_is_unavailable_keeps_nothing(how: str) -> None:
    driver = with_pool()
    driver.up("gpu", 0 if how == "full disk" else 1, node=7, labels={"gpu": "yes"})
    if how == "lost":
        driver.lose("gpu")
    driver.say(c.AgentDraining(START_MS, "gpu", on=how == "draining"))
    ask(driver, "wide", 1, task(pool="db", pool_slots=4, labels={"gpu": "yes"}))
    ask(driver, "small", 4, task(pool="db"))
    assert len(plan(driver.table, driver.now_ms, {7} if how == "silent" else ())) == 4


@pytest.mark.parametrize("pools", [{}, {"replay": 1}])
def test_a_replay_keeps_nothing_while_replays_have_their_share(pools: dict[str, int]) -> None:
    driver = with_pool(**pools)
    ask(driver, "old", 5, task(), Origin.REPLAY)
    given_out(driver)
    ask(driver, "wide", 1, task(pool="db", pool_slots=4), Origin.REPLAY)
    ask(driver, "small", 4, task(pool="db"))
    assert given_out(driver) == [f"small{number}" for number in range(4)]


@pytest.mark.parametrize("pools", [{}, {"replay": 1}])
def test_a_replay_keeps_its_slot_of_the_share_while_its_pool_drains(pools: dict[str, int]) -> None:
    driver = with_pool(**pools)
    ask(driver, "small", 20, task(pool="db"))
    ask(driver, "old", 20, task(), Origin.REPLAY)
    running = sorted(given_out(driver))
    ask(driver, "wide", 1, task(pool="db", pool_slots=4), Origin.REPLAY)
    assert sum(run_id.startswith("small") for run_id in before(driver, "wide0", running)) <= 4


def test_replays_of_two_pools_do_not_wait_for_each_other() -> None:
    driver = with_pool(slots=2, lake=2, replay=2)
    for job, weight in (("db", 1), ("lake", 5), ("replay", 9)):
        ask(driver, job, 4, task(pool=job, pool_slots=2, weight=weight), Origin.REPLAY)
    for _ in range(12):
        (run_id,) = given_out(driver)
        driver.end("bq2bq", run_id=run_id)


def test_explain_and_the_metrics_say_for_whom_slots_are_kept_p11() -> None:
    driver = with_pool()
    ask(driver, "first", 1, task(pool="db"))
    given_out(driver)
    ask(driver, "wide", 2, task(pool="db", pool_slots=4))
    ask(driver, "small", 1, task(pool="db"))
    assert given_out(driver) == []
    assert mentions(driver.why(run_id="small0"), "db", "reserved", "wide0/bq2bq", 4)
    assert mentions(driver.why(run_id="wide0"), "db", "1 of 4", "first0/bq2bq", "reserved")
    assert not mentions(driver.why(run_id="wide1"), "reserved")
    assert statistics.instances_ready(driver.table) == {"slot": 0, "pool": 3, "replays": 0, "agent": 0}
    driver.cancel("wide0")
    driver.cancel("wide1")
    assert given_out(driver) == ["small0"]


def test_explain_says_for_whom_a_slot_for_replays_is_kept_p11() -> None:
    driver = with_pool(slots=2)
    ask(driver, "first", 1, task(pool="db"))
    given_out(driver)
    ask(driver, "wide", 1, task(pool="db", pool_slots=4), Origin.REPLAY)
    ask(driver, "old", 1, task(), Origin.REPLAY)
    assert given_out(driver) == []
    assert mentions(driver.why(run_id="old0"), "replays", "wide0/bq2bq")


def test_a_heavy_instance_that_returns_again_and_again_starves_no_lighter_one() -> None:
    for number in range(4):
        driver = Driver().found(slots=1)
        driver.submit(replace(sensor(every_ms=0), priority_weight=9), task(), job="heavy")
        driver.submit(run_id=f"light{number}")
        for _ in range(30):
            if given_out(driver) != ["r1"]:
                break
            driver.end("file", Reason.EXIT_CODE)
            driver.say(c.AdvanceTime(driver.now_ms))
        assert driver.instance("bq2bq", f"light{number}").attempts
