"""A cluster that begins again from an older table: what may have run since is run again only if its job allows it."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.model import (
    InstanceKind,
    InstanceState,
    OnAgentLost,
    Origin,
    Overlap,
    Reason,
    RetryPolicy,
    RunState,
)
from agent.runtable.rows.replay_rows import ReplayState
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, mentions, task
from tests.runtable.replaying import Replaying, plan_of, template

NEVER_AGAIN = pytest.mark.parametrize("choice", [OnAgentLost.FAIL, OnAgentLost.WAIT])


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def begin_again(driver: Driver) -> Applied:
    """Half an hour later, with what the table knows; and a new agent."""
    driver.now_ms += HOUR_MS // 2
    applied = driver.say(c.NextGeneration(driver.now_ms))
    driver.up("b1")
    return applied


@NEVER_AGAIN
def test_what_had_not_begun_may_have_since_and_ends_where_it_is_not_to_be_run_again(
    driver: Driver, choice: OnAgentLost
) -> None:
    plans = (task(on_agent_lost=choice), hook("notify", InstanceKind.POST, ("bq2bq",), on_agent_lost=choice))
    driver.submit(*plans)
    begin_again(driver)
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.AGENT_LOST)
    assert set(driver.states().values()) == {InstanceState.FAILED}
    assert mentions(driver.why(), "agent_lost", "run retry")
    assert driver.plan() == []


def test_what_may_be_run_again_is(driver: Driver) -> None:
    driver.submit()
    begin_again(driver)
    driver.go("bq2bq")
    assert driver.run().state is RunState.SUCCESS


def test_a_retry_that_was_due_may_have_been_made(driver: Driver) -> None:
    driver.submit(task(on_agent_lost=OnAgentLost.FAIL, retry=RetryPolicy(3, 60)))
    driver.go("bq2bq", Reason.EXIT_CODE)
    begin_again(driver)
    assert driver.run().state is RunState.FAILED


def test_an_operator_brings_it_back(driver: Driver) -> None:
    driver.submit(task(on_agent_lost=OnAgentLost.FAIL))
    begin_again(driver)
    index = driver.table.rows.finished["r1"].index
    assert driver.say(
        c.ClearRun(driver.now_ms, "r1", ("bq2bq",), driver.finished[-1].record, index, "me", "b1", "retry")
    ).ok
    driver.go("bq2bq")
    assert driver.run().state is RunState.SUCCESS


def test_work_that_nobody_can_end_may_go_on_whatever_its_job_says_p3(driver: Driver) -> None:
    driver.up(unfenceable=("mock",))
    driver.submit()
    begin_again(driver)
    assert driver.run().state is RunState.FAILED


def test_one_that_waits_for_its_place_ends_as_well_and_the_next_has_it(driver: Driver) -> None:
    limits = {"max_active": 1, "overlap": Overlap.QUEUE}
    driver.submit(task(on_agent_lost=OnAgentLost.FAIL), **limits)  # type: ignore[arg-type]
    driver.submit(task(on_agent_lost=OnAgentLost.FAIL), run_id="r2", **limits)  # type: ignore[arg-type]
    driver.submit(run_id="r3", **limits)  # type: ignore[arg-type]
    applied = begin_again(driver)
    assert [one.run.id for one in applied.finished] == ["r1", "r2"]
    driver.go("bq2bq", run_id="r3")


@NEVER_AGAIN
def test_the_schedule_gives_it_no_tick_that_may_have_had_its_run(driver: Driver, choice: OnAgentLost) -> None:
    begin_again(driver)

    def tick(minutes: int, run_id: str, choice: OnAgentLost) -> str:
        at_ms = START_MS + minutes * 60_000
        plan = task(on_agent_lost=choice)
        return driver.submit(plan, run_id=run_id, job=run_id, origin=Origin.SCHEDULE, scheduled_at_ms=at_ms).code

    assert tick(29, "r1", choice) == "tick_passed"
    assert tick(31, "r1", choice) == "ok"
    assert tick(29, "r2", OnAgentLost.RERUN) == "ok", "it may be run again"


def test_a_replay_may_have_gone_on_and_waits_for_an_operator() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of(run=template(task(on_agent_lost=OnAgentLost.FAIL))))
    driver.create(plan_of(first=10), "r-2")
    driver.lead()
    begin_again(driver)
    replay = driver.replay()
    assert (replay.state, replay.cancelled_by, replay.made) == (ReplayState.CANCELLED, "a new generation", 1)
    assert driver.work(replay_id="r-2") == [10, 11, 12]
    assert driver.resume().ok
    assert driver.work() == [1, 2]
