"""A scheduled build waits for the reloads of an upstream job with `compare_data`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind
from agent.runtable.rows.model import InstanceState, Origin, Overlap, Reason, RunState
from agent.runtable.views.run_progress import Progress, progress_of
from tests.runtable.builders import HOUR_MS, sensor, task
from tests.runtable.hourly import HOURLY, at, on
from tests.runtable.repairing import Repairing, repaired

MINUTE_MS = 60_000
QUEUES = {"max_active": 1, "overlap": Overlap.QUEUE}


def reloading(*, compare_data=True, supersedes=True):
    """Return a cluster in which a repair reloads two ticks of `load`, one after the other."""
    driver = Repairing(earlier=c.Inheritance(task_again=True))
    driver.begin("load", "build", "report")
    driver.put("load", compare_data=compare_data)
    job = replace(driver.table.rows.jobs["p"]["build"], dependencies=(Dependency(DependencyKind.JOB, "p", "load"),))
    terms = replace(HOURLY, supersedes=supersedes)
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", {"build": job}, {}, {"build": terms})).ok
    driver.now_ms = at(12)
    for hour in (0, 1):
        driver.ran("load", hour)
    driver.repair(repaired("load", 0, 1, at_once=1), stale=True, again=((0, at(0)), (0, at(1))))
    assert driver.lead() == ["load0"]
    return driver


def build(driver, **fields):
    return driver.run(driver.accept("build", 12, **{"origin": Origin.SCHEDULE} | fields))


def waits(run):
    return run.instance("bq2bq").state is InstanceState.PENDING


@pytest.mark.parametrize("failure", [None, Reason.EXIT_CODE])
def test_a_build_starts_when_the_last_reload_ends(failure):
    driver = reloading()
    run = build(driver)
    assert "p/load" in driver.why("bq2bq", run.id)
    assert progress_of(run, driver.now_ms) is Progress.WAITING
    driver.finish("load0")
    assert waits(run)
    driver.lead()
    assert waits(run)
    driver.finish("load1", failure)
    driver.lead()
    assert not waits(run)
    assert run.deadline_ms == driver.now_ms + run.timeout_ms


def test_a_build_starts_when_the_repair_is_cancelled():
    driver = reloading()
    run = build(driver)
    driver.finish("load0")
    driver.stop()
    assert not waits(run)


@pytest.mark.parametrize(("fields", "minutes"), [(QUEUES, 60), ({}, 30)])
def test_the_wait_is_bounded_and_times_out_neither_the_build_nor_its_reader_p1(fields, minutes):
    driver = reloading()
    run = build(driver, timeout_ms=MINUTE_MS, queue_timeout_ms=MINUTE_MS, **fields)
    report = driver.run(driver.accept("report", 12, replace(on("build", 12), timeout_ms=10 * MINUTE_MS)))
    driver.pass_time((minutes - 1) * MINUTE_MS)
    assert waits(run)
    driver.pass_time(MINUTE_MS)
    driver.go("bq2bq", run_id=run.id)
    assert (run.state, report.begun) == (RunState.SUCCESS, True)


def test_the_wait_begins_after_the_sensors():
    driver = reloading()
    run = build(driver, plans=(sensor("file"), task()))
    driver.go("file", run_id=run.id)
    assert waits(run)
    driver.work()
    assert not waits(run)


@pytest.mark.parametrize(
    ("terms", "fields"),
    [
        ({"compare_data": False}, {}),
        ({"supersedes": False}, {}),
        ({}, {"origin": Origin.MANUAL}),
    ],
)
def test_other_runs_do_not_wait(terms, fields):
    assert not waits(build(reloading(**terms), **fields))


def test_a_build_with_start_within_does_not_risk_being_late():
    driver = reloading()
    run = build(driver, plans=(sensor("file"), task()))
    run.start_within_ms = MINUTE_MS
    driver.table.add_run(run)
    driver.table.size_later(run)
    driver.go("file", run_id=run.id)
    assert not waits(run)


def test_a_build_does_not_wait_for_the_first_load_of_another_tick():
    driver = reloading()
    driver.work()
    driver.earlier = c.Inheritance()
    assert driver.say(driver.command([repaired("load", 2, 3, at_once=1)], name="s-")).ok
    assert driver.lead() == ["load2"]
    assert not waits(build(driver))


def test_the_wait_begins_when_the_gates_open():
    driver = reloading()
    run = driver.run(driver.accept("build", 12, on("load", 12), origin=Origin.SCHEDULE))
    driver.pass_time(2 * HOUR_MS)
    driver.ran("load", 12)
    assert (run.begun, waits(run)) == (True, True)
