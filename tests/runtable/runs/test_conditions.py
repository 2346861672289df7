"""Instances with `when`: how the rest of a run treats their skips."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.model import (
    AttemptState,
    InstanceKind,
    InstancePlan,
    InstanceState,
    Reason,
    RetryPolicy,
    RunState,
    TriggerRule,
)
from agent.runtable.runs import approvals, conditions, kept_instances
from tests.runtable.builders import Driver, hook, mentions, task

SKIPPED = InstanceState.SKIPPED
SCHEDULED = InstanceState.SCHEDULED
PENDING = InstanceState.PENDING


def started(*plans: InstancePlan) -> Driver:
    driver = Driver().found()
    driver.submit(*plans)
    return driver


def skip(driver: Driver, name: str) -> None:
    """Report that an instance's condition is false."""
    driver.plan()
    driver.end(name, Reason.CONDITION)


def test_the_default_rule_accepts_a_conditional_skip() -> None:
    driver = started(task("upload", conditional=True), task("report", ("upload",)))
    skip(driver, "upload")
    driver.go("report")
    upload = driver.instance("upload")
    assert (upload.state, upload.reason, upload.attempts[0].state) == (SKIPPED, Reason.CONDITION, AttemptState.SKIPPED)
    assert (driver.run().state, driver.run().reason) == (RunState.SUCCESS, None)
    assert conditions.skipped_in(driver.run()) == ["upload"]
    assert driver.why("upload").startswith("skipped")


@pytest.mark.parametrize(
    ("rule", "state"),
    [
        (TriggerRule.ALL_SKIPPED, SCHEDULED),
        (TriggerRule.NONE_FAILED, SCHEDULED),
        (TriggerRule.NONE_SKIPPED, SKIPPED),
        (TriggerRule.ONE_SUCCESS, SKIPPED),
        (TriggerRule.NONE_FAILED_MIN_ONE_SUCCESS, SKIPPED),
    ],
)
def test_other_rules_see_an_ordinary_skip(rule: TriggerRule, state: InstanceState) -> None:
    driver = started(task("upload", conditional=True), task("report", ("upload",), rule=rule))
    skip(driver, "upload")
    assert driver.states()["report"] is state


def test_an_ordinary_skip_still_spreads_through_a_conditional_step() -> None:
    driver = started(
        task("check", skip_exit_codes=(99,)),
        task("side", conditional=True),
        task("upload", ("check",), conditional=True),
        task("report", ("side", "upload")),
    )
    skip(driver, "side")
    driver.go("check", Reason.EXIT_CODE, exit_code=99)
    assert (driver.instance("upload").attempts, driver.states()["report"]) == ([], SKIPPED)
    assert (mentions(driver.why("report"), "upload"), mentions(driver.why("report"), "side")) == (True, False)


@pytest.mark.parametrize(("other_runs", "state"), [(True, SCHEDULED), (False, SKIPPED)])
def test_a_post_hook_needs_a_step_that_ran(other_runs: bool, state: InstanceState) -> None:
    steps = task("a", conditional=True), task("b", conditional=True)
    driver = started(*steps, hook("tell", InstanceKind.POST, ("a", "b")))
    skip(driver, "a")
    assert driver.states()["tell"] is PENDING
    driver.end("b", None if other_runs else Reason.CONDITION)
    assert driver.states()["tell"] is state
    assert (driver.run().state is RunState.SKIPPED) is not other_runs


def test_a_skipped_setup_hook_counts_as_absent() -> None:
    teardown = hook("clean", InstanceKind.TEARDOWN, ("mount", "load"), rule=TriggerRule.ALL_DONE_SETUP_SUCCESS)
    driver = started(hook("mount", InstanceKind.SETUP, conditional=True), task("load"), teardown)
    skip(driver, "mount")
    driver.go("load")
    driver.go("clean")
    assert driver.run().state is RunState.SUCCESS


def test_a_false_condition_skips_the_approval_and_its_step() -> None:
    driver = started(*approvals.before([task("publish", conditional=True), task("report", ("publish",))], {"publish"}))
    skip(driver, "approve-publish")
    publish = driver.instance("publish")
    assert (publish.skipped_by_condition, publish.attempts, driver.states()["report"]) == (True, [], SCHEDULED)
    assert conditions.skipped_in(driver.run()) == ["publish"]


def test_a_condition_is_evaluated_once_for_all_items() -> None:
    driver = started(task("load", at_once=0, conditional=True))
    driver.plan()
    assert conditions.is_undecided(driver.instance("load"))
    driver.end("load")
    assert [conditions.is_undecided(item) for item in driver.run().instances[1:]] == [False] * 3


def test_an_invalid_condition_is_not_retried() -> None:
    driver = started(task("upload", conditional=True, retry=RetryPolicy(count=3)))
    driver.plan()
    driver.end("upload", Reason.INVALID_CONDITION)
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.INVALID_CONDITION)


def test_p13_a_retry_cannot_turn_started_work_into_a_skip() -> None:
    driver = started(task("upload", conditional=True, retry=RetryPolicy(count=3, delay_s=0)))
    driver.plan()
    driver.end("upload", Reason.EXECUTOR_ERROR)
    driver.pass_time(1000)
    assert conditions.is_undecided(driver.instance("upload"))
    driver.go("upload", Reason.EXIT_CODE)
    assert not conditions.is_undecided(driver.instance("upload"))


def test_a_cancel_takes_precedence_over_a_skip() -> None:
    driver = started(task("upload", conditional=True))
    driver.plan()
    driver.cancel()
    driver.end("upload", Reason.CONDITION)
    assert driver.run().state is RunState.CANCELLED


def test_a_cleared_condition_waits_for_an_earlier_step_that_reruns() -> None:
    chain = task("check"), task("fetch", ("check",)), task("upload", ("fetch",), conditional=True)
    driver = started(*chain, task("report", ("upload",)))
    driver.go("check")
    driver.go("fetch")
    skip(driver, "upload")
    assert driver.say(c.ClearRun(driver.now_ms, "r1", ("check", "upload"), b"", 0, "me", "a1", "clear")).ok
    assert driver.states()["upload"] is PENDING
    driver.go("check")
    assert driver.states()["upload"] is SCHEDULED


def test_a_new_run_keeps_the_reason_of_a_kept_skip() -> None:
    run = started(task("audit", conditional=True), task("load", ("audit",))).run()
    assert kept_instances.inherit(run, [c.KeptInstance("audit", SKIPPED, skipped_by_condition=True)], None)
    assert conditions.skipped_in(run) == ["audit"]
