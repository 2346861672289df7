"""Dependencies that run a command until it succeeds, and tasks that say that something is not ready yet."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import (
    WAITED_KEPT,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Reason,
    RetryPolicy,
    RetryRule,
    RunState,
    SensorPlan,
)
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.runs.plan_validation import well_formed
from agent.runtable.runs.sensors import TRY_MS
from agent.runtable.table import Table
from agent.service.actions.retry_selection import to_retry, with_companions
from tests.runtable.builders import HOUR_MS, START_MS, Driver, hook, mentions, sensor, task
from tests.runtable.scheduling import Scheduling

MINUTE_MS = 60_000


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def full_job() -> tuple[InstancePlan, ...]:
    kinds = InstanceKind.SETUP, InstanceKind.PRE, InstanceKind.FAIL, InstanceKind.TEARDOWN
    setup, pre, fail, teardown = (hook(kind.value, kind) for kind in kinds)
    return setup, pre, task(after=("pre",)), fail, teardown


def test_a_command_is_tried_until_it_succeeds_and_takes_a_slot_only_while_it_runs(driver: Driver) -> None:
    driver.submit(sensor(), *full_job())
    for _ in range(3):
        driver.go("file", Reason.EXIT_CODE, exit_code=4)
        assert driver.states()["file"] is InstanceState.UP_FOR_RETRY
        assert not driver.table.assigned["a1"]
        assert driver.states()["setup"] is InstanceState.PENDING
        driver.pass_time(MINUTE_MS)
    assert mentions(driver.why("setup"), "file")
    assert mentions(driver.why("fail"), "file")
    driver.go("file")
    assert driver.states()["setup"] is InstanceState.SCHEDULED
    assert mentions(driver.why("fail"), "fails")
    driver.go("setup")
    driver.go("pre")
    driver.go("bq2bq")
    driver.go("teardown")
    assert driver.run().state is RunState.SUCCESS


def test_explain_says_how_often_it_was_tried_with_which_result_and_until_when(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.go("file", Reason.EXIT_CODE, exit_code=4)
    assert mentions(driver.why("file"), "attempt 1", "a1", "exit code 4", "1 attempt")
    driver.pass_time(MINUTE_MS)
    driver.plan()
    driver.start("file")
    driver.end("file", Reason.OOM)
    assert mentions(driver.why("file"), "attempt 2", "oom", "2 attempts")
    assert driver.instance("file").due_ms == driver.now_ms + MINUTE_MS


def test_a_thousand_tries_do_not_grow_the_run(driver: Driver) -> None:
    driver.submit(sensor(every_ms=1000), task())
    for number in range(1, 200):
        driver.go("file", Reason.EXIT_CODE)
        driver.pass_time(1000)
        assert driver.instance("file").number == number
    assert len(driver.instance("file").attempts) == WAITED_KEPT
    assert driver.instance("file").attempt(1) is None
    assert driver.instance("file").attempt(199) is not None
    driver.table = Table.load([driver.table.dump()])
    driver.go("file")
    driver.go("bq2bq")
    assert driver.run().state is RunState.SUCCESS


@pytest.mark.parametrize(
    ("skips", "state", "run_state"),
    [
        (False, InstanceState.FAILED, RunState.UPSTREAM_FAILED),
        (True, InstanceState.SKIPPED, RunState.SKIPPED),
    ],
)
def test_the_run_ends_without_any_hook_if_the_command_does_not_succeed_in_time(
    driver: Driver, *, skips: bool, state: InstanceState, run_state: RunState
) -> None:
    driver.submit(sensor(skips=skips), *full_job())
    driver.go("file", Reason.EXIT_CODE)
    driver.pass_time(HOUR_MS)
    assert driver.run().state is run_state
    assert driver.run().reason is (None if skips else Reason.TIMEOUT)
    assert driver.states().pop("file") is state
    assert {instance.number for instance in driver.run().instances if instance.plan.sensor is None} == {0}
    assert mentions(driver.why("file"), "timeout", "1 try")
    assert mentions(driver.why("bq2bq"), "file")


def test_a_command_that_gets_no_slot_in_time_ends_too(driver: Driver) -> None:
    driver.lose()
    driver.submit(sensor(), task())
    driver.pass_time(HOUR_MS)
    assert driver.run().state is RunState.UPSTREAM_FAILED
    assert mentions(driver.why("file"), "0 tries")


def test_an_assigned_try_that_does_not_start_in_time_is_stopped(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.plan()
    driver.pass_time(HOUR_MS)
    assert driver.attempt("file").stop_wanted is Reason.QUEUE_TIMEOUT
    driver.end("file", Reason.QUEUE_TIMEOUT)
    assert driver.run().state is RunState.UPSTREAM_FAILED


def test_a_command_that_hangs_is_stopped_and_tried_again(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.plan()
    driver.start("file")
    driver.pass_time(TRY_MS)
    assert driver.attempt("file").stop_wanted is Reason.TIMEOUT
    driver.end("file", Reason.CANCELLED)
    assert driver.states()["file"] is InstanceState.UP_FOR_RETRY
    driver.pass_time(MINUTE_MS)
    driver.plan()
    driver.start("file")
    driver.end("file")
    assert driver.states()["bq2bq"] is InstanceState.SCHEDULED


def test_a_try_on_a_lost_agent_is_repeated_at_once(driver: Driver) -> None:
    driver.up("a2")
    driver.submit(sensor(), task())
    driver.plan()
    driver.start("file")
    driver.lose(driver.attempt("file").agent)
    assert driver.states()["file"] is InstanceState.SCHEDULED
    driver.go("file")
    assert driver.states()["bq2bq"] is InstanceState.SCHEDULED


def test_the_time_of_the_run_begins_when_its_commands_have_succeeded(driver: Driver) -> None:
    driver.submit(sensor(within_ms=5 * HOUR_MS), task(), timeout_ms=HOUR_MS)
    driver.go("file", Reason.EXIT_CODE)
    driver.pass_time(4 * HOUR_MS)
    driver.plan()
    driver.start("file")
    assert driver.run().started_at_ms is None
    driver.end("file")
    driver.plan()
    driver.start("bq2bq")
    assert driver.run().started_at_ms == driver.now_ms
    driver.pass_time(HOUR_MS - 1)
    assert driver.attempt().stop_wanted is None
    driver.pass_time(1)
    assert driver.attempt().stop_wanted is Reason.TIMEOUT


def test_commands_run_once_the_other_dependencies_are_met(driver: Driver) -> None:
    driver.submit(run_id="r0")
    gate = GatePlan(GateKind.RUN, run_id="r0", timeout_ms=None)
    driver.submit(sensor(), task(), gates=(gate,))
    driver.plan()
    assert driver.states()["file"] is InstanceState.PENDING
    driver.go("bq2bq", run_id="r0")
    assert driver.states()["file"] is InstanceState.SCHEDULED


@pytest.mark.parametrize("skips", [False, True])
def test_the_first_command_that_is_not_met_in_time_ends_the_others(driver: Driver, *, skips: bool) -> None:
    driver.submit(
        sensor("a", skips=skips), sensor("b", within_ms=9 * HOUR_MS), sensor("c", within_ms=9 * HOUR_MS), task()
    )
    driver.go("a", Reason.EXIT_CODE)
    driver.start("b")
    driver.end("b", Reason.EXIT_CODE)
    driver.now_ms += HOUR_MS - MINUTE_MS
    driver.start("c")
    driver.pass_time(MINUTE_MS)
    assert driver.states()["b"] is InstanceState.SKIPPED
    assert driver.attempt("c").stop_wanted is Reason.TIMEOUT
    assert not driver.run().final
    driver.end("c", Reason.CANCELLED)
    assert driver.run().state is (RunState.SKIPPED if skips else RunState.UPSTREAM_FAILED)


def test_a_retry_asks_again_and_a_clear_of_the_task_does_not(driver: Driver) -> None:
    driver.submit(sensor(skips=True), sensor("other"), hook("check", InstanceKind.PRE), task(after=("check",)))
    driver.go("file", Reason.EXIT_CODE)
    driver.start("other")
    driver.end("other")
    driver.pass_time(HOUR_MS)
    run = driver.run()
    assert run.state is RunState.SKIPPED
    chosen = with_companions(run, to_retry(run))
    assert chosen == ("file", "check", "bq2bq")
    record, row = driver.finished[-1].record, driver.table.rows.finished["r1"]
    cleared = c.ClearedRun("r1", chosen, record, row.index)
    assert driver.say(c.ClearRuns(driver.now_ms, (cleared,), "me", "a1", "retry")).ok
    assert driver.states()["file"] is InstanceState.SCHEDULED
    driver.go("file")
    driver.go("check")
    driver.go("bq2bq", Reason.EXIT_CODE)
    assert to_retry(driver.run()) == ["bq2bq"]


def test_a_cancel_ends_a_waiting_command_and_no_teardown_runs(driver: Driver) -> None:
    driver.submit(sensor(), *full_job())
    driver.go("file", Reason.EXIT_CODE)
    driver.cancel()
    assert driver.run().state is RunState.CANCELLED
    assert driver.instance("teardown").number == 0


def test_a_cancel_stops_a_running_command(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.plan()
    driver.start("file")
    driver.cancel()
    driver.end("file", Reason.CANCELLED)
    assert driver.run().state is RunState.CANCELLED


def test_an_operator_can_open_the_way(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.go("file", Reason.EXIT_CODE)
    driver.mark("file", InstanceState.SUCCESS)
    assert driver.states()["bq2bq"] is InstanceState.SCHEDULED


def test_a_missing_secret_of_a_command_is_waited_for(driver: Driver) -> None:
    driver.submit(sensor(), task())
    driver.plan()
    driver.end("file", Reason.BLOCKED)
    assert driver.instance("file").blocked
    driver.pass_time(MINUTE_MS)
    driver.plan()
    driver.start("file")
    driver.end("file")
    assert driver.states()["bq2bq"] is InstanceState.SCHEDULED


def test_a_run_that_must_start_soon_counts_from_the_end_of_its_commands() -> None:
    driver = Scheduling().found()
    driver.give(1, sensor(within_ms=9 * HOUR_MS), task(), start_within_ms=HOUR_MS)
    driver.go("file", Reason.EXIT_CODE, "s1")
    driver.pass_time(5 * HOUR_MS)
    driver.plan()
    driver.drain(on=True)
    driver.start("file", "s1")
    driver.end("file", None, "s1")
    driver.pass_time(HOUR_MS - 1)
    assert not driver.run("s1").final
    driver.pass_time(1)
    assert driver.run("s1").reason is Reason.LATE


def test_only_sensors_say_how_they_wait() -> None:
    assert well_formed((sensor(), task()))
    assert not well_formed((task(), sensor()))
    assert not well_formed((InstancePlan("a", InstanceKind.SENSOR, "shell"), task()))
    assert not well_formed((InstancePlan("a", InstanceKind.TASK, "a", sensor=SensorPlan(1, 1)),))


# -- exit codes that mean "not yet" ------------------------------------------------------------------------------------


def test_an_exit_code_can_mean_not_yet_and_uses_up_no_retry(driver: Driver) -> None:
    rules = (RetryRule(75, retry=True, delay_s=300.0, wait=True),)
    wants = (NotificationRule(EventKind.RETRY, "e", "behavior.notify[0]"),)
    driver.submit(task(retry=RetryPolicy(1, 10.0, rules=rules)), wants=wants)
    for _ in range(20):
        driver.go("bq2bq", Reason.EXIT_CODE, exit_code=75)
        assert driver.instance("bq2bq").due_ms == driver.now_ms + 300_000
        driver.pass_time(300_000)
    assert not driver.table.rows.events
    driver.plan()
    driver.start("bq2bq")
    driver.end("bq2bq", Reason.EXIT_CODE)
    assert len(driver.table.rows.events) == 1
    assert len(driver.instance("bq2bq").attempts) == WAITED_KEPT + 1
    driver.pass_time(10_000)
    driver.plan()
    driver.start("bq2bq")
    driver.end("bq2bq", Reason.EXIT_CODE)
    assert driver.run().state is RunState.FAILED
    assert driver.run().created_at_ms == START_MS


def test_a_wait_of_a_task_is_explained_and_ends_with_the_time_of_its_run(driver: Driver) -> None:
    rules = (RetryRule(75, retry=True, delay_s=300.0, wait=True),)
    driver.submit(task(retry=RetryPolicy(rules=rules)), timeout_ms=HOUR_MS)
    driver.go("bq2bq", Reason.EXIT_CODE, exit_code=75)
    assert mentions(driver.why("bq2bq"), "exit code 75", "1 attempt")
    driver.pass_time(HOUR_MS)
    driver.pass_time(0)
    assert driver.run().reason is Reason.TIMEOUT


def test_the_time_of_a_command_in_a_test_is_over_after_its_last_try(driver: Driver) -> None:
    plan = SensorPlan(MINUTE_MS, HOUR_MS, tries_max=2)
    driver.submit(InstancePlan("file", InstanceKind.SENSOR, "shell", executor="mock", sensor=plan), task())
    driver.go("file", Reason.EXIT_CODE, exit_code=1)
    assert driver.states()["file"] is InstanceState.UP_FOR_RETRY
    driver.pass_time(MINUTE_MS)
    driver.go("file", Reason.EXIT_CODE, exit_code=1)
    assert (driver.run().state, driver.run().reason) == (RunState.UPSTREAM_FAILED, Reason.TIMEOUT)
