"""An agent that returns can report the work that ended while it was lost, unless the run has moved on (P3)."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceState, OnAgentLost, Reason, RunState
from tests.runtable.builders import HOUR_MS, NO_RETRY, Driver, task

FIRST = ("r1", "bq2bq", 1)


def lost(*, started: bool = True, workspace: bool = False, choice: OnAgentLost = OnAgentLost.RERUN) -> Driver:
    driver = Driver().found()
    driver.submit(task(retry=NO_RETRY, timeout_ms=HOUR_MS, on_agent_lost=choice), workspace=workspace)
    driver.plan()
    if started:
        driver.start("bq2bq")
    driver.lose()
    driver.pass_time(2 * HOUR_MS)
    return driver


def returns(driver: Driver, *finished: tuple[str, str, int]) -> None:
    row = driver.table.rows.agents["a1"]
    assert driver.say(c.AgentUp(driver.now_ms, row, True, row.epoch, finished)).ok


@pytest.mark.parametrize("started", [True, False])
@pytest.mark.parametrize(("reason", "state"), [(None, RunState.SUCCESS), (Reason.EXIT_CODE, RunState.FAILED)])
def test_the_result_counts_and_nothing_runs_again(started: bool, reason: Reason | None, state: RunState) -> None:
    driver = lost(started=started)
    returns(driver, FIRST, FIRST)
    assert driver.plan() == []
    (finished,) = driver.end("bq2bq", reason).finished
    (attempt,) = finished.run.instances[0].attempts
    assert (finished.run.state, attempt.reason, attempt.facts) == (state, reason, {})


def test_it_does_not_count_once_another_attempt_was_assigned_p3() -> None:
    driver = lost()
    driver.up("a2")
    driver.plan()
    returns(driver, FIRST)
    driver.lose("a2")
    driver.lose("a1")
    returns(driver, FIRST, ("r1", "bq2bq", 2))
    assert [attempt.reason for attempt in driver.instance("bq2bq").attempts] == [Reason.AGENT_LOST] * 2


def test_a_run_that_has_given_up_its_workspace_starts_over() -> None:
    driver = lost(workspace=True)
    returns(driver, FIRST)
    assert (driver.instance("bq2bq").state, driver.attempt().open) == (InstanceState.SCHEDULED, False)


def test_a_finished_run_stays_finished_p4() -> None:
    driver = lost(choice=OnAgentLost.FAIL)
    returns(driver, FIRST)
    assert driver.table.rows.finished["r1"].state is RunState.FAILED
