"""No tick of a schedule has a second run, whatever was forgotten (P2)."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import Limits, Origin
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.runtable.ticks.schedule_ticks import mark_ms
from tests.runtable.builders import START_MS, Driver

DAY_MS = 86_400_000


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def tick(driver: Driver, day: int, job: str = "j") -> Applied:
    """The schedule gives a tick; its run ends, if it gets one."""
    run_id = f"{job}{day}-{driver.index}"
    applied = driver.submit(run_id=run_id, job=job, origin=Origin.SCHEDULE, scheduled_at_ms=START_MS + day * DAY_MS)
    if applied.code == "ok":
        driver.go("bq2bq", run_id=run_id)
    return applied


def forget_all(driver: Driver) -> None:
    """A year passes."""
    driver.pass_time(366 * DAY_MS)
    assert (driver.table.rows.finished, driver.table.rows.ticks) == ({}, {})


def test_a_tick_whose_run_was_forgotten_is_not_run_again(driver: Driver) -> None:
    first = tick(driver, 1)
    assert (tick(driver, 1).code, tick(driver, 1).run_id) == ("duplicate", first.run_id)
    forget_all(driver)
    assert tick(driver, 1).code == "tick_passed"
    driver.table = Table.load([driver.table.dump()])
    assert tick(driver, 1).code == "tick_passed"
    assert tick(driver, 2).ok


def test_so_it_is_where_many_other_runs_have_pushed_it_out(driver: Driver) -> None:
    driver.say(c.SetLimits(driver.now_ms, Limits(finished_max=1)))
    for day in (1, 2, 3):
        assert tick(driver, day).ok
    assert [tick(driver, day).code for day in (1, 2, 3)] == ["tick_passed", "tick_passed", "duplicate"]


def test_a_tick_that_was_passed_over_is_a_replays(driver: Driver) -> None:
    tick(driver, 2)
    assert tick(driver, 1).code == "tick_passed"
    assert driver.submit(origin=Origin.REPLAY, scheduled_at_ms=START_MS + DAY_MS).ok
    assert driver.submit(run_id="r2", scheduled_at_ms=START_MS + DAY_MS).ok, "nor does a run by hand mind"


def test_a_tick_that_was_refused_has_not_had_its_run(driver: Driver) -> None:
    driver.say(c.SetLimits(driver.now_ms, Limits(runs_max=0)))
    assert tick(driver, 1).code == "table_full"
    driver.say(c.SetLimits(driver.now_ms, Limits()))
    assert tick(driver, 1).ok


def test_a_job_that_is_deleted_and_applied_again_goes_on_where_it_was(driver: Driver) -> None:
    apply_jobs(driver, "j")
    tick(driver, 1)
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "j")).ok
    forget_all(driver)
    apply_jobs(driver, "j")
    assert (tick(driver, 1).code, tick(driver, 2).code) == ("tick_passed", "ok")


def apply_jobs(driver: Driver, *names: str) -> None:
    job = Job("n", "0" * 64, "me", "", "0 2 * * *", "bq2bq", driver.now_ms)
    assert driver.say(c.PutJobs(driver.now_ms, "p", dict.fromkeys(names, job))).ok


def test_marks_are_bounded_and_what_is_dropped_is_not_run_again_either_p12(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule_ticks, "MARKS_MAX", 10)
    apply_jobs(driver, "kept")
    tick(driver, 0, "kept")
    for day in range(1, 31):
        assert tick(driver, day, f"gone{day}").ok
    rows = driver.table.rows
    assert len(rows.high_water) <= 10
    assert rows.high_water["p/kept"] == START_MS, "a job that is applied keeps its own, however old"
    assert tick(driver, 1, "kept").ok
    forget_all(driver)
    assert tick(driver, 2, "gone2").code == "tick_passed"
    assert tick(driver, 30, "gone2").ok, "it is applied again, and its schedule goes on"
    assert mark_ms(rows, "p", "never there") == rows.high_water_dropped < START_MS + 30 * DAY_MS


def test_more_applied_jobs_than_marks_all_have_theirs(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schedule_ticks, "MARKS_MAX", 2)
    names = ["a", "b", "c", "d"]
    apply_jobs(driver, *names)
    for name in names:
        tick(driver, 1, name)
    forget_all(driver)
    assert {tick(driver, 1, name).code for name in names} == {"tick_passed"}
