"""A scheduled run that cannot start in time fails as `late`, whatever it has waited for."""

from __future__ import annotations

import pytest

from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceKind, InstanceState, Overlap, Reason, RunState
from agent.runtable.table import Table
from agent.runtable.views.explain import explain
from tests.runtable.builders import HOUR_MS, START_MS, hook, mentions, sensor, task
from tests.runtable.scheduling import Scheduling

MINUTE_MS = 60_000


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def late(driver: Scheduling, run_id: str) -> bool:
    run = driver.run(run_id)
    return (run.state, run.reason) == (RunState.FAILED, Reason.LATE)


def test_a_run_that_gets_no_agent_in_time_fails_and_none_of_its_hooks_runs(driver: Scheduling) -> None:
    driver.lose()
    plans = hook("a", InstanceKind.PRE), task(after=("a",)), hook("f", InstanceKind.FAIL)
    driver.give(1, *plans, start_within_ms=10 * MINUTE_MS)
    assert explain(driver.table, driver.run("s1"))[0].until_ms == START_MS + HOUR_MS + 10 * MINUTE_MS
    driver.pass_time(10 * MINUTE_MS - 1)
    assert not driver.run("s1").final
    driver.table = Table.load([driver.table.dump()])
    driver.pass_time(1)
    assert late(driver, "s1")
    assert set(driver.states("s1").values()) == {InstanceState.CANCELLED}
    assert mentions(driver.why(run_id="s1"), "late", 600)


def test_a_run_without_a_place_is_late_after_its_command_was_marked(driver: Scheduling) -> None:
    driver.submit(run_id="r1")
    driver.give(1, sensor(), task(), start_within_ms=MINUTE_MS, max_active=1, overlap=Overlap.QUEUE)
    assert driver.mark("file", InstanceState.SUCCESS, "s1").ok
    driver.pass_time(MINUTE_MS)
    assert late(driver, "s1")


def test_a_run_that_gets_no_place_in_time_fails_too_and_names_what_has_it(driver: Scheduling) -> None:
    driver.submit(run_id="r1")
    driver.give(1, start_within_ms=MINUTE_MS, max_active=1, overlap=Overlap.QUEUE)
    driver.pass_time(MINUTE_MS)
    assert late(driver, "s1")
    assert mentions(driver.why(run_id="s1"), "r1")


def test_it_counts_from_the_opening_of_the_gates_if_the_run_has_waited_there(driver: Scheduling) -> None:
    gate = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(START_MS,))
    driver.lose()
    driver.give(1, start_within_ms=MINUTE_MS, gates=(gate,))
    driver.pass_time(5 * HOUR_MS)
    assert driver.run("s1").start_due_ms is None
    driver.report(0, RunState.SUCCESS, job="up")
    driver.pass_time(MINUTE_MS - 1)
    assert not driver.run("s1").final
    driver.pass_time(1)
    assert late(driver, "s1")


def test_a_run_whose_work_was_assigned_is_never_late(driver: Scheduling) -> None:
    driver.give(1, start_within_ms=MINUTE_MS)
    driver.plan()
    driver.pass_time(HOUR_MS)
    driver.go("bq2bq", Reason.EXIT_CODE, "s1")
    assert driver.run("s1").reason is Reason.EXIT_CODE


def test_a_run_that_an_operator_brings_back_may_start_late(driver: Scheduling) -> None:
    driver.drain(on=True)
    driver.give(1, start_within_ms=MINUTE_MS)
    driver.pass_time(MINUTE_MS)
    assert late(driver, "s1")
    assert driver.retry("s1").ok
    driver.pass_time(MINUTE_MS)
    driver.drain(on=False)
    driver.go("bq2bq", run_id="s1")
    assert driver.run("s1").state is RunState.SUCCESS


def test_an_attempt_that_was_blocked_is_no_start(driver: Scheduling) -> None:
    driver.give(1, start_within_ms=MINUTE_MS)
    driver.plan()
    driver.pass_time(MINUTE_MS)
    driver.end("bq2bq", Reason.BLOCKED, "s1")
    driver.pass_time(0)
    assert late(driver, "s1")
