"""The backlog of a repair ends no run by a time limit. Work that hangs, or can never start, still ends."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import levels
from agent.runtable.rows.model import InstanceKind, InstancePlan, Origin, Overlap, Reason, RunState
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.runs.patience import BACKLOG_MS
from tests.runtable.builders import HOUR_MS, hook, task
from tests.runtable.hourly import at, on
from tests.runtable.repairing import Repairing, repaired
from tests.runtable.replaying import template

MINUTE_MS = 60_000
BOTH = pytest.mark.parametrize("level", [levels.PATIENT_BACKLOGS, levels.PATIENT_BACKLOGS - 1])


def crowded(*plans: InstancePlan, level: int = levels.NEWEST) -> tuple[Repairing, str, str]:
    """Return a cluster, the run that has its slot, and that of a repair. Both limits of this one are an hour."""
    driver = Repairing(level=level)
    driver.found(slots=1)
    driver.put("a")
    driver.now_ms = at(10)
    driver.failed("a", 0)
    other = driver.accept("other", 0, origin=Origin.MANUAL, timeout_ms=2 * BACKLOG_MS)
    driver.plan()
    driver.start("bq2bq", other)
    driver.repair(repaired("a", 0, run=template(*plans, job="a")))
    assert driver.lead() == ["a0"]
    return driver, other, driver.going()[0].id


@BOTH
def test_the_run_of_a_repair_outlasts_its_wait_for_a_slot(level: int) -> None:
    driver, other, run_id = crowded(level=level)
    driver.pass_time(3 * HOUR_MS)
    driver.end("bq2bq", run_id=other)
    driver.work()
    assert driver.run(run_id).state is (RunState.SUCCESS if level == levels.PATIENT_BACKLOGS else RunState.FAILED)


def test_an_instance_that_gets_its_slot_at_the_last_moment_has_time_to_start() -> None:
    driver, other, run_id = crowded()
    driver.pass_time(HOUR_MS - 1)
    driver.end("bq2bq", run_id=other)
    driver.plan()
    driver.pass_time(1)
    assert driver.attempt(run_id=run_id).stop_wanted is None
    driver.pass_time(HOUR_MS)
    assert driver.attempt(run_id=run_id).stop_wanted is not None


def test_the_time_of_its_work_adds_up_to_its_time_out() -> None:
    driver, other, run_id = crowded(task(), hook("publish", InstanceKind.POST, ("bq2bq",)))
    driver.pass_time(50 * MINUTE_MS)
    driver.end("bq2bq", run_id=other)
    driver.plan()
    driver.start("bq2bq", run_id)
    driver.pass_time(40 * MINUTE_MS)
    driver.end("bq2bq", run_id=run_id)
    driver.plan()
    driver.start("publish", run_id)
    driver.pass_time(19 * MINUTE_MS)
    assert driver.attempt("publish", run_id).stop_wanted is None
    driver.pass_time(MINUTE_MS)
    assert driver.attempt("publish", run_id).stop_wanted is Reason.TIMEOUT


@pytest.mark.parametrize(
    ("plan", "waited_ms"),
    [(task(executor="docker"), HOUR_MS), (task(pool="unknown"), HOUR_MS), (task(), BACKLOG_MS + 1)],
)
def test_a_hopeless_wait_for_a_slot_ends(plan: InstancePlan, waited_ms: int) -> None:
    driver, _other, run_id = crowded(plan)
    driver.pass_time(waited_ms)
    assert driver.run(run_id).state is RunState.FAILED


@BOTH
def test_runs_on_which_a_repair_relies_wait_while_the_work_above_goes_on(level: int) -> None:
    driver = Repairing(level=level, awaits={"c": ["b"]})
    driver.begin("a", "b", "c", "d")
    driver.failed("c", 1)
    limit: dict[str, Any] = {"max_active": 1, "overlap": Overlap.QUEUE}
    gate = replace(on("a", 1), timeout_ms=MINUTE_MS)
    working = driver.accept("a", 0, **limit)
    held, below = driver.accept("a", 1, queue_timeout_ms=MINUTE_MS, **limit), driver.accept("b", 1, gate)
    driver.repair(repaired("c", 1), relied_on=("p/a", "p/b"))
    others = [driver.accept("d", 1, gate), driver.accept("b", 11, gate)]  # not needed, and due after the plan
    driver.pass_time(2 * MINUTE_MS)
    assert all(driver.run(run_id).final for run_id in others)
    assert {driver.run(run_id).final for run_id in (held, below)} == {level < levels.PATIENT_BACKLOGS}
    driver.cancel(held)
    driver.pass_time(2 * MINUTE_MS)
    assert driver.run(working).begun, "work for which it does not wait"
    assert driver.run(below).state is RunState.UPSTREAM_FAILED


@BOTH
@pytest.mark.parametrize(("keeper", "needed"), [("repair", False), ("repair", True), ("manual", True)])
@pytest.mark.parametrize("places", [1, 2])
def test_a_run_waits_for_a_catch_up_whose_job_has_no_free_place(
    level: int, places: int, keeper: str, *, needed: bool
) -> None:
    driver = Repairing(level=level, awaits={"c": ["b"]})
    driver.begin("b", "c")
    driver.put("a", timetable=Timetable("0 * * * *", catch_up=True), at_once=places)
    driver.now_ms = at(13)
    driver.failed("a", 0)
    driver.failed("c", 12)
    below = driver.accept("b", 12, replace(on("a", 12), timeout_ms=MINUTE_MS))
    if keeper == "manual":
        driver.accept("a", 0, origin=Origin.MANUAL)
    jobs = [repaired("a", 0)] if keeper == "repair" else []
    driver.repair(*jobs, repaired("c", 12), relied_on=("p/a", "p/b") if needed else ())
    driver.lead()
    driver.pass_time(2 * MINUTE_MS)
    assert driver.run(below).final != (level == levels.PATIENT_BACKLOGS and places == 1)


@BOTH
def test_the_run_of_a_repair_outlasts_one_that_waits_in_vain_in_its_place(level: int) -> None:
    driver = Repairing(level=level)
    driver.begin("a", "b")
    driver.failed("a", 0)
    limit: dict[str, Any] = {"max_active": 1, "overlap": Overlap.QUEUE}
    keeper = driver.accept("b", 0, replace(on("a", 0), timeout_ms=3 * HOUR_MS), **limit)
    driver.repair(repaired("b", 2, run=replace(template(job="b"), **limit)))
    assert driver.lead() == ["b2"]
    (run,) = driver.going()
    for _ in range(3):
        driver.pass_time(HOUR_MS)
    assert driver.run(keeper).final
    assert driver.run(run.id).final != (level == levels.PATIENT_BACKLOGS)
