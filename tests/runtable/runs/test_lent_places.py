"""A run that waits for its dependencies lends its place to earlier and retried runs of its job (R2)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import (
    InstanceKind,
    InstanceState,
    Limits,
    Origin,
    Overlap,
    Reason,
    RunState,
    TriggerRule,
)
from agent.runtable.rows.replay_rows import ReplayPlan
from agent.runtable.table import Table
from agent.runtable.views.run_progress import LATE_MS, late_from_ms
from tests.runtable.builders import HOUR_MS, START_MS, hook, mentions, sensor, task
from tests.runtable.replaying import Replaying, job_of, template
from tests.runtable.scheduling import Scheduling

MINUTE_MS = 60_000
JOB = (sensor(within_ms=100 * HOUR_MS), task())
LIMITED = [Overlap.QUEUE, Overlap.SKIP, Overlap.CANCEL_PREVIOUS]


def give(driver: Scheduling, hour: int, overlap: Overlap = Overlap.QUEUE, most: int = 1) -> None:
    assert driver.give(hour, *JOB, max_active=most, overlap=overlap, queue_timeout_ms=10 * HOUR_MS).ok


def failed_then_waiting(overlap: Overlap = Overlap.QUEUE) -> Scheduling:
    """s1 has failed, and the command of s2 has not been met so far."""
    driver = Scheduling().found()
    give(driver, 1, overlap)
    driver.go("file", run_id="s1")
    driver.go("bq2bq", Reason.EXIT_CODE, "s1")
    give(driver, 2, overlap)
    driver.go("file", Reason.EXIT_CODE, "s2")
    return driver


def meet(driver: Scheduling, run_id: str) -> None:
    driver.pass_time(MINUTE_MS)
    driver.go("file", run_id=run_id)


def held(driver: Scheduling) -> list[str]:
    return list(driver.table.concurrency.held(("p", "j")))


@pytest.mark.parametrize("overlap", LIMITED)
def test_a_retried_run_starts_while_a_later_one_waits_for_its_result(overlap: Overlap) -> None:
    driver = failed_then_waiting(overlap)
    driver.retry("s1")
    driver.go("file", run_id="s1")
    driver.go("bq2bq", run_id="s1")
    meet(driver, "s2")
    driver.go("bq2bq", run_id="s2")
    assert [driver.run(run_id).state for run_id in ("s1", "s2")] == [RunState.SUCCESS] * 2


def test_later_runs_stay_in_the_queue_and_a_full_queue_does_not_refuse_the_retry() -> None:
    driver = failed_then_waiting()
    driver.say(c.SetLimits(driver.now_ms, Limits(held_max=1)))
    give(driver, 3)
    assert driver.retry("s1").ok
    assert mentions(driver.why(run_id="s3"), "s1", "s2", "retried runs can start")
    driver.go("file", run_id="s1")
    driver.go("bq2bq", run_id="s1")
    assert (driver.run("s1").state, held(driver)) == (RunState.SUCCESS, ["s3"])


def test_a_run_whose_place_is_in_use_when_its_command_succeeds_is_the_first_in_the_queue() -> None:
    driver = failed_then_waiting()
    give(driver, 3)
    driver.retry("s1")
    driver.go("file", run_id="s1")
    meet(driver, "s2")
    assert driver.states("s2") == {"file": InstanceState.SUCCESS, "bq2bq": InstanceState.PENDING}
    assert mentions(driver.why("bq2bq", "s2"), "s1", "dependencies are met", "concurrency limit")
    assert late_from_ms(driver.run("s2")) == driver.now_ms + LATE_MS
    driver.table = Table.load([driver.table.dump()])
    assert held(driver) == ["s2", "s3"]
    driver.now_ms += HOUR_MS
    driver.go("bq2bq", run_id="s1")
    assert (driver.states("s2")["bq2bq"], held(driver)) == (InstanceState.SCHEDULED, ["s3"])
    assert driver.run("s2").deadline_ms == driver.now_ms + driver.run("s2").timeout_ms
    assert driver.instance("file", "s2").number == 2, "its command does not run again"


def test_of_two_runs_that_wait_the_first_whose_command_succeeds_works() -> None:
    driver = failed_then_waiting()
    driver.retry("s1")
    meet(driver, "s2")
    driver.go("file", run_id="s1")
    assert (driver.states("s2")["bq2bq"], held(driver)) == (InstanceState.SCHEDULED, ["s1"])


def test_a_run_gets_its_place_back_although_another_one_still_waits_for_its_command() -> None:
    driver = Scheduling().found()
    for hour in (3, 2, 1):
        driver.submit(*JOB, run_id=f"r{hour}", scheduled_at_ms=hour, max_active=1, overlap=Overlap.QUEUE)
    driver.go("file", run_id="r1")
    driver.go("file", run_id="r3")
    driver.go("bq2bq", run_id="r1")
    assert driver.states("r3")["bq2bq"] is InstanceState.SCHEDULED


def test_the_wait_for_a_lent_place_ends_with_the_queue_time_out_p1() -> None:
    driver = failed_then_waiting()
    driver.retry("s1")
    driver.go("file", run_id="s1")
    meet(driver, "s2")
    driver.start("bq2bq", "s1")
    driver.pass_time(10 * HOUR_MS - 1)
    assert held(driver) == ["s2"]
    driver.pass_time(1)
    assert (driver.run("s2").state, driver.run("s2").reason) == (RunState.FAILED, Reason.QUEUE_TIMEOUT)


def test_a_run_that_works_lends_nothing_and_the_next_one_that_waits_does() -> None:
    driver = failed_then_waiting()
    meet(driver, "s2")
    give(driver, 3)
    driver.retry("s1")
    assert held(driver) == ["s3", "s1"]
    driver.go("bq2bq", run_id="s2")
    assert held(driver) == []


def test_a_retried_run_passes_an_earlier_one_that_waits_unless_that_was_retried_too() -> None:
    driver = failed_then_waiting()
    driver.cancel("s2")
    driver.submit(*JOB, run_id="old", scheduled_at_ms=START_MS, max_active=1, overlap=Overlap.QUEUE)
    driver.retry("s1", "s2")
    assert held(driver) == ["s2"]


@pytest.mark.parametrize("overlap", LIMITED)
def test_a_new_run_of_an_earlier_time_starts_and_follows_its_overlap(overlap: Overlap) -> None:
    driver = failed_then_waiting(overlap)
    driver.submit(run_id="old", scheduled_at_ms=START_MS, max_active=1, overlap=overlap)
    assert driver.states("old") == {"bq2bq": InstanceState.SCHEDULED}
    assert driver.run("s2").state is (RunState.CANCELLED if overlap is Overlap.CANCEL_PREVIOUS else RunState.RUNNING)


def test_a_later_tick_is_still_skipped_while_a_run_waits() -> None:
    driver = failed_then_waiting(Overlap.SKIP)
    give(driver, 3, Overlap.SKIP)
    assert driver.run("s3").state is RunState.SKIPPED


def test_a_run_at_a_gate_lends_its_place_too() -> None:
    driver = Scheduling().found()
    gate = GatePlan(GateKind.HTTP, name="door", timeout_ms=HOUR_MS, every_ms=MINUTE_MS)
    driver.give(2, gates=(gate,), max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="old", max_active=1, overlap=Overlap.QUEUE)
    driver.say(c.GateAnswered(driver.now_ms, "s2", 0, 0, met=True, message="200"))
    assert held(driver) == ["s2"]
    driver.go("bq2bq", run_id="old")
    assert driver.states("s2") == {"bq2bq": InstanceState.SCHEDULED}


def test_a_replay_of_earlier_ticks_works_through_them_one_at_a_time() -> None:
    driver = Replaying()
    driver.found()
    limits = {"max_active": 1, "overlap": Overlap.QUEUE}
    driver.submit(*JOB, run_id="today", scheduled_at_ms=START_MS + 999 * HOUR_MS, **limits)  # type: ignore[arg-type]
    driver.go("file", Reason.EXIT_CODE, "today")
    run = replace(template(), **limits)
    assert driver.create(ReplayPlan((job_of(3, run=run),), parallel=2)).ok
    for _ in range(3):
        driver.lead()
        (run_id,) = (command.run_id for command in driver.plan() if isinstance(command, c.Assign))
        driver.end("bq2bq", run_id=run_id)
    assert list(driver.table.rows.runs) == ["today"]


def test_a_cancelled_run_tears_nothing_down_beside_the_run_that_has_its_place() -> None:
    driver = Scheduling().found()
    teardown = hook("down", InstanceKind.TEARDOWN, ("bq2bq",), rule=TriggerRule.ALL_DONE_SETUP_SUCCESS)
    driver.give(2, *JOB, teardown, max_active=1, overlap=Overlap.QUEUE)
    driver.submit(run_id="old", max_active=1, overlap=Overlap.QUEUE)
    driver.plan()
    driver.cancel("s2")
    driver.end("file", run_id="s2")
    assert (driver.run("s2").state, driver.instance("down", "s2").attempts) == (RunState.CANCELLED, [])


def test_a_run_that_has_worked_keeps_its_place_when_its_command_is_cleared() -> None:
    driver = Scheduling().found()
    driver.give(2, *JOB, hook("post", InstanceKind.POST, ("bq2bq",)), max_active=1, overlap=Overlap.QUEUE)
    driver.go("file", run_id="s2")
    driver.submit(run_id="old", max_active=1, overlap=Overlap.QUEUE)
    assert driver.say(c.ClearRun(driver.now_ms, "s2", ("file",), b"", 0, "me", "a1", "clear")).ok
    driver.go("bq2bq", run_id="s2")
    assert held(driver) == ["old"]


def test_a_run_that_waits_for_its_past_again_has_no_place_to_lend() -> None:
    driver = Scheduling().found()
    gate = GatePlan(GateKind.HTTP, name="door", timeout_ms=9 * HOUR_MS, every_ms=MINUTE_MS)
    driver.give(1, max_active=1, overlap=Overlap.QUEUE, past=True)
    driver.go("bq2bq", run_id="s1")
    driver.give(2, gates=(gate,), max_active=1, overlap=Overlap.QUEUE, past=True)
    driver.retry("s1")
    assert (driver.run("s1").begun, driver.run("s2").behind, driver.run("s2").lends) == (True, True, False)


def test_a_run_that_has_waited_for_its_past_has_the_same_place_in_the_queue_after_a_restart() -> None:
    driver = Scheduling().found()
    for hour in (1, 2):
        driver.give(hour, max_active=1, overlap=Overlap.QUEUE, past=True)
    for run_id in ("m1", "m2"):
        driver.submit(run_id=run_id, origin=Origin.MANUAL, max_active=1, overlap=Overlap.QUEUE)
    driver.go("bq2bq", run_id="s1")
    assert held(driver) == ["m2", "s2"]
    driver.table = Table.load([driver.table.dump()])
    assert held(driver) == ["m2", "s2"]
