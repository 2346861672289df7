"""With a written `needs_ticks: latest`, a success meets the dependencies on earlier ticks of its job."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.gate_rows import TriggerRule
from agent.runtable.rows.model import Reason, RunState
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.awaited_ticks import NoRun
from agent.runtable.views.explain_gates import explain_gates
from tests.runtable.builders import mentions
from tests.runtable.hourly import Hourly, at, on


@pytest.fixture
def driver() -> Hourly:
    driver = Hourly().begin("up", "down")
    driver.put("up", supersedes=True)
    return driver


@pytest.mark.parametrize("rule", [TriggerRule.ALL_SUCCESS, TriggerRule.ONE_SUCCESS])
def test_a_later_success_wakes_the_runs_that_wait_for_failed_and_missing_ticks(
    driver: Hourly, rule: TriggerRule
) -> None:
    failed = driver.failed("up", 1)
    waiting, later = driver.accept("down", 2, replace(on("up", 1, 2), rule=rule)), driver.accept("down", 5, on("up", 5))
    driver.failed("up", 3)
    assert not driver.run(waiting).begun
    driver.ran("up", 4)
    assert (driver.run(waiting).begun, driver.run(later).begun) == (True, False)
    assert driver.state("up", 1) is TickState.FAILED  # P13
    (gate,) = explain_gates(driver.table, driver.run(waiting))
    assert [(tick.run_id, tick.state) for tick in gate.awaited] == [(failed, NoRun.SUPERSEDED), ("", NoRun.SUPERSEDED)]
    assert mentions(gate.why, "behavior.needs_ticks")


def test_without_the_key_a_run_waits_until_an_apply_adds_it(driver: Hourly) -> None:
    driver.put("up")
    driver.failed("up", 1)
    waiting = driver.accept("down", 1, on("up", 1))
    driver.ran("up", 2)
    assert not driver.run(waiting).begun
    driver.put("up", supersedes=True)
    assert driver.run(waiting).begun


def test_a_tick_whose_run_has_begun_is_waited_for_and_one_whose_run_waits_is_not(driver: Hourly) -> None:
    working = driver.accept("up", 1)
    driver.accept("up", 2, on("other", 2))
    first, second = driver.accept("down", 1, on("up", 1)), driver.accept("down", 2, on("up", 2))
    driver.ran("up", 3)
    assert (driver.run(first).begun, driver.run(second).begun) == (False, True)
    driver.go("bq2bq", Reason.EXIT_CODE, working)
    assert driver.run(first).begun


def test_what_is_left_of_a_success_that_has_failed_since_replaces_nothing(driver: Hourly) -> None:
    driver.failed("up", 1)
    driver.ran("up", 2)
    assert driver.say(c.ImportRun(driver.now_ms, "x", "p", "n", "up", at(2), RunState.FAILED, "me", "a1")).ok
    assert not driver.run(driver.accept("down", 1, on("up", 1))).begun


def test_only_a_reader_through_a_build_does_without_a_dismissed_tick(driver: Hourly) -> None:
    driver.put("up")
    driver.failed("up", 1)
    source = replace(on("up", 1), rule=TriggerRule.NONE_FAILED, on_source=True)
    through, direct = driver.accept("down", 1, source), driver.accept("down", 2, on("up", 1))
    assert not driver.run(through).begun
    ticks = (c.SeenTicks("p/up", at(1) - 1, at(1), TickState.FAILED),)
    assert driver.say(c.DismissTicks(driver.now_ms, ticks, driver.index, "no data then", By())).ok
    assert (driver.run(through).begun, driver.run(direct).begun) == (True, False)
    assert [gate.awaited for gate in explain_gates(driver.table, driver.run(through))] == [()]
