"""New ticks during the repair of a job that needs only its latest tick. No older one may run after them."""

from __future__ import annotations

import pytest
from msgspec.msgpack import encode
from msgspec.structs import astuple, replace

from agent.migrations.later_fields import LAST_LEVEL, uncounted_bytes
from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Origin, Overlap, Reason, RetryPolicy
from agent.runtable.views.run_progress import LATE_MS, Progress, progress_of
from tests.runtable.builders import HOUR_MS, mentions, task
from tests.runtable.hourly import at, on
from tests.runtable.repairing import Repairing, repaired
from tests.runtable.replaying import template


def outage() -> Repairing:
    """Two ticks of a and b have failed. b waits for a."""
    driver = Repairing(awaits={"b": ["a"]})
    driver.begin("a", "b", "source")
    for job in "ab":
        driver.failed(job, 0)
        driver.failed(job, 1)
    return driver


def repair(driver: Repairing, **terms: object) -> None:
    driver.repair(repaired("a", 0, 1, at_once=1), repaired("b", 0, 1), parallel=9, ordered=(0,), latest=(0,), **terms)


def new_tick(driver: Repairing, *gates: GatePlan, hour: int = 11, name: str = "new", limit: int = 0) -> None:
    """The schedule of a creates a run."""
    driver.now_ms, rows = at(hour), driver.table.rows
    run = template(job="a", origin=Origin.SCHEDULE, timeout_ms=24 * HOUR_MS)
    run = replace(run, run_id=name, scheduled_at_ms=at(hour), gates=gates)
    run = replace(run, max_active=limit, overlap=Overlap.QUEUE) if limit else run
    seen = "0" * 64, rows.schedules["p/a"].revision, rows.high_water["p/a"]
    assert driver.say(c.ScheduleTicks(driver.now_ms, "p", "a", *seen, at(hour), (), run, gives=True)).ok


@pytest.mark.parametrize("reason", [None, Reason.EXIT_CODE])
@pytest.mark.parametrize("created", ["before", "during", "at the last run"])
def test_a_new_tick_waits_for_the_older_ones_that_others_need(created: str, reason: Reason | None) -> None:
    driver = outage()
    driver.now_ms = at(11)
    if created == "before":
        new_tick(driver, on("source", 11))
    repair(driver, awaited=(0,))
    driver.ran("source", 11)
    if created == "during":
        new_tick(driver)
    assert driver.lead() == ["a0"]
    driver.finish("a0")
    assert driver.lead() == ["a1", "b0"]
    if created == "at the last run":
        new_tick(driver)
    assert not driver.run("new").begun
    assert mentions(driver.why(run_id="new"), "r-1", "older")
    assert progress_of(driver.run("new"), driver.now_ms + LATE_MS) is Progress.WAITING
    driver.finish("a1", reason)
    assert driver.run("new").begun, "it does not wait for the jobs below"
    assert driver.work() == (["b0"] if reason else ["b0", "b1"])


@pytest.mark.parametrize("gated", [False, True])
@pytest.mark.parametrize("latest", [(), (0,)])
def test_a_new_tick_waits_for_the_one_run_of_a_repair_that_is_at_work(latest: tuple[int, ...], *, gated: bool) -> None:
    driver = outage()
    if gated:
        new_tick(driver, on("source", 11))
    driver.now_ms = at(11)
    driver.repair(repaired("a", 0, 1, at_once=1), ordered=(0,), latest=latest)
    assert driver.lead() == ["a0"]
    _ = driver.ran("source", 11) if gated else new_tick(driver)
    assert mentions(driver.why(run_id="new"), "r-1", "running an older tick")
    assert not driver.run("new").begun, "it would write at the same time, and perhaps first"
    assert mentions(driver.why(run_id="new"), "r-1", "older")
    driver.finish("a0")
    assert driver.run("new").begun
    assert driver.lead() == []


@pytest.mark.parametrize("why", ["no order", "retry", "cancel"])
def test_a_new_tick_waits_for_no_other_run_of_a_repair(why: str) -> None:
    driver = outage()
    driver.now_ms, run = at(11), template(task(retry=RetryPolicy(1, 60)), job="a")
    driver.repair(repaired("a", 0, run=run), ordered=() if why == "no order" else (0,))
    assert driver.lead() == ["a0"]
    new_tick(driver)
    assert driver.run("new").begun == (why == "no order")
    if why == "retry":
        driver.finish("a0", Reason.EXIT_CODE)
    assert why != "cancel" or driver.stop().ok
    assert driver.run("new").begun


def test_a_cancel_leaves_the_waiting_runs_of_its_own_ticks_as_they_were() -> None:
    driver = outage()
    for hour in (11, 12):
        new_tick(driver, on("source", hour), hour=hour, name=f"n{hour}")
    driver.repair(repaired("a", 11, 12), ordered=(0,))
    assert driver.run("n11").claimed
    assert driver.stop().ok
    assert {(run.claimed, run.max_active) for run in driver.table.rows.runs.values()} == {("", 0)}


def test_the_cancel_of_the_repair_ends_that_wait() -> None:
    driver = outage()
    repair(driver, awaited=(0,))
    new_tick(driver)
    assert not driver.run("new").begun
    driver.stop()
    assert driver.run("new").begun


@pytest.mark.parametrize("limit", [0, 1])
@pytest.mark.parametrize("cancelled", [False, True])
def test_new_ticks_that_have_waited_write_in_their_order(limit: int, *, cancelled: bool) -> None:
    driver = outage()
    repair(driver, awaited=(0,))
    for hour, name in enumerate("zxyw", 11):
        new_tick(driver, hour=hour, name=name, limit=limit)
    assert driver.stop().ok if cancelled else driver.lead()
    for name in () if cancelled else ("a0", "a1"):
        driver.finish(name)
        driver.lead()
    for name in "zxyw":
        assert [run.id for run in driver.table.rows.runs.values() if run.job == "a" and run.begun] == [name]
        driver.go("bq2bq", run_id=name)


def test_a_run_below_a_waiting_new_tick_does_not_time_out() -> None:
    driver = outage()
    repair(driver, awaited=(0,))
    new_tick(driver)
    below = driver.accept("b", 11, replace(on("a", 11), timeout_ms=60_000))
    assert driver.lead() == ["a0"]
    driver.pass_time(120_000)
    assert not driver.run(below).final


@pytest.mark.parametrize("cancelled", [False, True])
def test_a_second_repair_lets_the_new_tick_overtake_no_older_one(*, cancelled: bool) -> None:
    driver = outage()
    repair(driver, awaited=(0,))
    new_tick(driver)
    assert driver.say(driver.command([repaired("a", 11)], name="s-", ordered=(0,), latest=(0,))).ok
    assert not cancelled or driver.stop("s-1").ok
    assert driver.work() == ["a0", "a1", *([] if cancelled else ["a11"]), "b0", "b1"]


def size_at_26(row: object) -> int:
    return len(encode(row)) - uncounted_bytes(row, LAST_LEVEL)


def test_a_repair_takes_as_many_bytes_as_on_an_agent_that_lacks_the_newer_terms() -> None:
    driver = outage()
    repair(driver)
    replay = driver.replay()
    jobs = [astuple(job)[: job.__struct_fields__.index("added")] for job in replay.plan.jobs]
    older = replace(replay, plan=replace(replay.plan, jobs=jobs, repair=astuple(replay.plan.repair)[:7]))
    progress = [astuple(one)[: one.__struct_fields__.index("executions")] for one in replay.progress]
    older = replace(older, progress=progress)
    assert size_at_26(replay) == len(encode(older))
    new_tick(driver)
    run = driver.run("new")
    plan_fields = run.instances[0].plan.__struct_fields__.index("active_max")
    instances = [astuple(replace(one, plan=astuple(one.plan)[:plan_fields]))[:16] for one in run.instances]
    counted = astuple(replace(run, instances=instances))[: run.__struct_fields__.index("pile_max")]
    assert size_at_26(run) == len(encode(counted))
    assert size_at_26(driver.record("a")) == len(encode(astuple(driver.record("a"))[:8]))
    schedule = driver.table.rows.schedules["p/a"]
    assert size_at_26(schedule) == len(encode(replace(schedule, terms=astuple(schedule.terms)[:9])))


def test_the_waiting_run_of_an_awaited_tick_is_still_replaced() -> None:
    driver = outage()
    waiting = driver.accept("a", 2, on("source", 1))
    driver.repair(repaired("a", 1, 2, at_once=1), ordered=(0,), latest=(0,), awaited=(0,))
    driver.ran("source", 1)
    assert driver.work() == ["a1", "a2"]
    assert driver.run(waiting).reason is Reason.CANCELLED


def test_a_waiting_run_that_a_repair_ends_gets_a_note() -> None:
    driver = outage()
    waiting = driver.accept("b", 2, on("a", 0))
    assert driver.say(replace(driver.command([repaired("a", 0)]), ends=(waiting,))).ok
    assert mentions(driver.run(waiting).audit[-1].what, "outdated")
