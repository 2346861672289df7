"""A cluster that was restored with a pause: what it remembers, and what its end does to ticks and time limits."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.audit import By
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceKind, InstanceState, Overlap, Reason, RunState, TriggerRule
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.table import Table
from agent.runtable.views.explain_replay import explain_replay
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, mentions, sensor, task
from tests.runtable.replaying import Replaying, plan_of

WEEK_MS = 7 * 24 * HOUR_MS
GATE = GatePlan(GateKind.TICKS, "p", "up", ticks_ms=(START_MS,), timeout_ms=HOUR_MS)


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def restore(driver: Driver) -> None:
    assert driver.say(c.NextGeneration(driver.now_ms, paused=True)).ok
    driver.up("b1")


def resume(driver: Driver, *, after_ms: int = WEEK_MS, assume_stopped: bool = False) -> str:
    driver.now_ms += after_ms
    return driver.say(c.ResumeCluster(driver.now_ms, assume_stopped, By("anna", "b1"))).code


def test_a_pause_is_in_snapshots_and_explanations_until_one_audited_resume_p11(driver: Driver) -> None:
    driver.submit()
    assert resume(driver, after_ms=0) == "not_paused"
    restore(driver)
    assert Table.load(driver.table.image()).rows.pause == driver.table.rows.pause is not None
    assert mentions(driver.why(), "paused", "prime cluster resume")
    assert [resume(driver), resume(driver)] == ["ok", "not_paused"]
    assert not mentions(driver.why(), "paused")
    assert [(change.who, change.at_ms) for change in driver.table.rows.changes] == [("anna", START_MS + WEEK_MS)]


def test_the_next_generation_of_a_paused_cluster_is_paused_and_knows_the_agents_of_both(driver: Driver) -> None:
    restore(driver)
    driver.say(c.NextGeneration(driver.now_ms + HOUR_MS))
    pause = driver.table.rows.pause
    assert pause is not None
    assert (pause.since_ms, [agent.id for agent in pause.saved.agents]) == (START_MS, ["a1", "b1"])


@pytest.mark.parametrize(("agents", "assumed", "waits"), [(1, True, False), (1, False, True), (2, True, True)])
def test_leases_are_waited_for_unless_the_work_of_a_single_agent_is_confirmed_to_have_ended_p3(
    driver: Driver, agents: int, assumed: bool, waits: bool
) -> None:
    driver.up(f"a{agents}")
    restore(driver)
    resume(driver, assume_stopped=assumed)
    assert (driver.table.rows.hold_ms > 0) is waits


def test_no_time_limit_ends_in_a_pause_and_each_begins_again(driver: Driver) -> None:
    driver.submit(run_id="queued", max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="held", max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="gated", job="gated", gates=(GATE,))
    driver.submit(sensor(), task(), run_id="sensing", job="sensing")

    def limits_ms() -> list[int]:
        runs = driver.table.rows.runs.values()
        due = [(run.end_due_ms, *(one.due_ms for one in (*run.gates, *run.instances))) for run in runs]
        return [due_ms - driver.now_ms for of_run in due for due_ms in of_run if due_ms is not None]

    before = limits_ms()
    restore(driver)
    resume(driver)
    assert limits_ms() == before
    driver.say(c.AdvanceTime(driver.now_ms))
    assert (limits_ms(), driver.finished) == (before, [])
    driver.say(c.AdvanceTime(driver.now_ms + WEEK_MS))
    assert {ended.run.id for ended in driver.finished} == {"queued", "held", "gated", "sensing"}  # P1


def test_no_time_limit_ends_in_a_pause_that_began_while_the_clock_was_ahead(driver: Driver) -> None:
    driver.submit(timeout_ms=HOUR_MS)
    driver.say(c.NextGeneration(START_MS + HOUR_MS // 2, paused=True))
    assert driver.say(c.AcceptClock(START_MS - HOUR_MS)).ok
    resume(driver)
    assert driver.run().end_due_ms == driver.now_ms + HOUR_MS


def test_clock_corrections_keep_the_order_of_restores_p5(driver: Driver) -> None:
    def began_ms() -> int:
        return driver.table.rows.generation_ms + driver.table.rows.generation_set_back_ms

    driver.say(c.NextGeneration(START_MS + WEEK_MS))
    for corrected_ms in (START_MS + HOUR_MS, START_MS):
        assert driver.say(c.AcceptClock(corrected_ms)).ok
        assert (driver.table.rows.generation_ms, began_ms()) == (corrected_ms, START_MS + WEEK_MS)
    driver.say(c.NextGeneration(START_MS + HOUR_MS))
    assert began_ms() == START_MS + WEEK_MS + HOUR_MS


def test_a_teardown_gets_its_hour_again(driver: Driver) -> None:
    drop = hook("drop", InstanceKind.TEARDOWN, ("bq2bq",), rule=TriggerRule.ALL_DONE)
    driver.submit(task(), drop, timeout_ms=HOUR_MS)
    driver.plan()
    driver.start("bq2bq")
    driver.pass_time(HOUR_MS)
    restore(driver)
    resume(driver)
    driver.go("drop")
    assert (driver.states()["drop"], driver.run().reason) == (InstanceState.SUCCESS, Reason.TIMEOUT)


def test_what_was_over_before_the_restore_stays_over_and_the_other_notifications_wait(driver: Driver) -> None:
    wants = (NotificationRule(EventKind.SUCCESS, "hook", "done"),)
    for run_id in ("old", "new"):
        driver.submit(run_id=run_id, wants=wants)
        driver.go("bq2bq", run_id=run_id)
        driver.now_ms += 20 * HOUR_MS
    driver.submit(timeout_ms=HOUR_MS)
    driver.submit(run_id="gated", gates=(GATE,))
    driver.now_ms += 2 * HOUR_MS
    restore(driver)
    resume(driver)
    driver.say(c.AdvanceTime(driver.now_ms))
    rows = driver.table.rows
    assert driver.run("gated").state is RunState.UPSTREAM_FAILED
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.TIMEOUT)
    assert [[event.run_id for event in events.values()] for events in (rows.given_up, rows.events)] == [
        ["old"],
        ["new"],
    ]


def test_a_replay_explains_that_it_waits_for_an_upgrade() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of())
    driver.table.rows.level = levels.PREVIOUS - 1
    assert mentions(explain_replay(driver.table, driver.replay()).why, "upgraded")


def test_a_replay_explains_the_pause_and_continues_after_it() -> None:
    driver = Replaying()
    driver.found()
    driver.create(plan_of())
    restore(driver)
    assert mentions(explain_replay(driver.table, driver.replay()).why, "paused")
    resume(driver)
    assert driver.work() == [0, 1, 2]
