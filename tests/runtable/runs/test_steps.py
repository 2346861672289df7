"""Steps in the run table: several tasks, and the assignment that needs no entry."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceKind, Reason, RetryPolicy, TriggerRule
from tests.runtable.builders import Driver, hook, task


@pytest.fixture
def driver() -> Driver:
    return Driver().found(slots=1)


def test_a_step_takes_the_slot_of_the_one_before_it_and_a_hook_waits_for_the_planner(driver: Driver) -> None:
    driver.submit(task("a"), task("b", ("a",)), hook("post", InstanceKind.POST, ("b",)))
    driver.go("a")
    assert (driver.attempt("b").agent, driver.plan()) == ("a1", [])
    driver.end("b")
    assert driver.instance("post").attempts == []


def test_a_step_does_not_pass_other_waiting_work(driver: Driver) -> None:
    driver.submit(task("a"), task("b", ("a",)))
    driver.plan()
    driver.submit(task("other"), run_id="r2")
    driver.end("a")
    assert driver.instance("b").attempts == []


def test_a_draining_agent_gets_no_next_step(driver: Driver) -> None:
    driver.submit(task("a"), task("b", ("a",)))
    driver.plan()
    assert driver.say(c.AgentDraining(driver.now_ms, "a1", True)).ok
    driver.end("a")
    assert driver.instance("b").attempts == []


@pytest.mark.parametrize(("code", "state"), [(97, "upstream_failed"), (1, "up_for_retry")])
def test_a_step_reports_the_failure_of_an_earlier_one_with_an_exit_code(driver: Driver, code: int, state: str) -> None:
    judge = replace(task("a"), upstream_failed_exit_code=97, retry=RetryPolicy(count=1))
    driver.submit(judge, replace(task("b", ("a",)), trigger_rule=TriggerRule.ALL_DONE))
    driver.go("a", Reason.EXIT_CODE, exit_code=code)
    assert driver.instance("a").state == state
    assert ("exit code 97 means that an upstream step failed" in driver.why("a")) == (code == 97)


@pytest.mark.parametrize(("is_result", "state"), [(False, "success"), (True, "skipped")])
def test_a_run_is_skipped_if_the_own_function_of_its_job_is(driver: Driver, is_result: bool, state: str) -> None:
    refunds = replace(task("refunds", ("orders",)), skip_exit_codes=(99,))
    driver.submit(task("orders"), refunds, replace(task("load", ("refunds",)), is_result=is_result))
    driver.go("orders")
    driver.end("refunds", Reason.EXIT_CODE, exit_code=99)
    assert driver.table.rows.finished["r1"].state == state
