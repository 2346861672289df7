"""What an unfinished run does, and from when on it is late."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.indexes import change_list
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import InstanceKind, InstancePlan, Origin, Overlap, SensorPlan
from agent.runtable.views.run_progress import LATE_MS, Progress, late_from_ms, progress_of
from tests.runtable.builders import START_MS, Driver, task


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def progress(driver: Driver, run_id: str, after_ms: int = 0) -> Progress:
    return progress_of(driver.run(run_id), driver.now_ms + after_ms)


def test_a_run_by_its_schedule_is_late_when_it_could_have_started_for_five_minutes(driver: Driver) -> None:
    driver.submit(run_id="daily", origin=Origin.SCHEDULE, scheduled_at_ms=START_MS)
    driver.submit(run_id="manual", job="other")
    assert progress(driver, "daily", LATE_MS - 1) is Progress.QUEUED
    assert progress(driver, "daily", LATE_MS) is Progress.LATE
    assert progress(driver, "manual", 10 * LATE_MS) is Progress.QUEUED
    driver.plan()
    assert progress(driver, "daily", LATE_MS) is Progress.RUNNING
    assert late_from_ms(driver.run("daily")) is None


def test_the_next_run_of_a_job_that_takes_too_long_is_late_too(driver: Driver) -> None:
    for number in range(2):
        driver.submit(
            run_id=f"r{number}",
            origin=Origin.SCHEDULE,
            scheduled_at_ms=START_MS + number,
            max_active=1,
            overlap=Overlap.QUEUE,
        )
    assert driver.run("r1").held
    assert progress(driver, "r1", LATE_MS) is Progress.LATE


def test_a_run_that_waits_for_something_else_is_not_late(driver: Driver) -> None:
    gate = GatePlan(GateKind.TICKS, "p", "k", "", (START_MS,))
    driver.submit(run_id="gated", origin=Origin.SCHEDULE, scheduled_at_ms=START_MS, gates=(gate,))
    sensor = InstancePlan("ready", InstanceKind.SENSOR, "ready", executor="mock", sensor=SensorPlan(1000, 60_000))
    driver.submit(sensor, task(), run_id="sensing", job="s", origin=Origin.SCHEDULE, scheduled_at_ms=START_MS)
    for run_id in ("gated", "sensing"):
        assert progress(driver, run_id, 10 * LATE_MS) is Progress.WAITING
        assert late_from_ms(driver.run(run_id)) is None


def test_readers_follow_the_changes_or_start_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_list, "KEPT_MAX", 2)
    changes = ChangeList()
    for key in ("a", "b", "c"):
        changes.add(key)
    assert (changes.since(3), changes.since(1), changes.since(0)) == ([], ["c", "b"], None)


def test_the_table_tells_which_runs_have_changed(driver: Driver) -> None:
    driver.submit(run_id="r1")
    seen = driver.table.run_changes.count
    driver.submit(run_id="r2", job="other")
    driver.say(c.CancelRun(driver.now_ms, "r2", "me", "a1"))
    assert set(driver.table.run_changes.since(seen) or ()) == {"r2"}
    assert driver.table.listing.count(since_ms=driver.now_ms, until_ms=driver.now_ms + 1) == 1
    assert driver.table.listing.count("nobody", since_ms=0, until_ms=driver.now_ms + 1) == 0
