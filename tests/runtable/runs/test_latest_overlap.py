"""`overlap: latest`: one run at a time, and only the latest tick in the queue."""

import pytest

from agent.runtable.rows.model import InstanceState, Origin, Overlap, Reason, RunState
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import counted_ticks
from tests.runtable.builders import mentions
from tests.runtable.hourly import Hourly, at, on


@pytest.fixture
def driver():
    driver = Hourly().found(slots=20)
    driver.put("copy", keeps_latest=True)
    driver.put("clean", keeps_latest=True, after="p/copy")
    for job in ("load", "report"):
        driver.put(job)
    driver.now_ms = at(10)
    return driver


def due(driver, hour, *gates, origin=Origin.SCHEDULE):
    return driver.accept("copy", hour, *gates, origin=origin, max_active=1, overlap=Overlap.LATEST)


def slow(driver, hour):
    run_id = due(driver, hour)
    driver.plan()
    driver.start("bq2bq", run_id)
    return run_id


def test_a_later_tick_takes_the_place_of_a_queued_one(driver):
    first = slow(driver, 1)
    second, third = due(driver, 2), due(driver, 3)
    assert [driver.state("copy", hour) for hour in (2, 3)] == [TickState.OVERLAP_SKIPPED, TickState.RUNNING]
    assert mentions(driver.why(run_id=second), third, "overlap: latest")
    assert driver.plan() == []

    driver.table = Table.load([driver.table.dump()])
    driver.end("bq2bq", run_id=first)
    driver.go("bq2bq", run_id=third)
    assert driver.state("copy", 3) is TickState.SUCCESS


def test_manual_and_marked_runs_keep_their_place_in_the_queue(driver):
    slow(driver, 1)
    manual, marked = due(driver, 2, origin=Origin.MANUAL), due(driver, 3)
    driver.mark("bq2bq", InstanceState.SUCCESS, marked)
    due(driver, 4)
    assert (driver.run(manual).state, driver.run(marked).state) == (RunState.QUEUED, RunState.SUCCESS)


def test_a_run_that_waits_for_a_failed_input_neither_blocks_later_ticks_nor_is_replaced(driver):
    driver.failed("load", 1)
    driver.ran("load", 2)
    blocked, later = due(driver, 1, on("load", 1)), due(driver, 2, on("load", 2))
    driver.plan()
    driver.start("bq2bq", later)
    waiting, latest = due(driver, 3, on("load", 3)), due(driver, 4)
    assert [driver.run(one).state for one in (blocked, waiting, latest)] == [RunState.QUEUED] * 3

    driver.ran("load", 3)
    assert driver.run(waiting).state is RunState.SKIPPED, "it waited for nothing but its place"


@pytest.mark.parametrize(("reason", "may_start"), [(None, True), (Reason.EXIT_CODE, False)])
def test_a_reader_of_a_skipped_tick_gets_the_result_of_the_tick_that_replaced_it(driver, reason, may_start):
    first = slow(driver, 1)
    due(driver, 2)
    reader = driver.accept("report", 2, on("copy", 1, 2))
    due(driver, 3)
    latest = due(driver, 4)
    assert counted_ticks(driver.table, on("copy", 1, 2)) == [at(1), at(4)]

    driver.end("bq2bq", run_id=first)
    assert not driver.run(reader).begun
    driver.go("bq2bq", reason, latest)
    assert (driver.run(reader).state, driver.run(reader).begun) == (RunState.QUEUED, may_start)


def test_a_follower_of_a_skipped_tick_is_replaced_like_it(driver):
    slow(driver, 1)
    for hour in (2, 3):
        due(driver, hour)
    assert counted_ticks(driver.table, on("clean", 1, 2)) == [at(1), at(3)]


def test_a_follower_that_skips_several_ticks_itself_is_replaced_by_the_one_that_it_runs(driver):
    for hour in (1, 2, 3, 4):
        driver.ran("copy", hour)
        driver.accept("clean", hour, origin=Origin.SCHEDULE, max_active=1, overlap=Overlap.LATEST)
    assert counted_ticks(driver.table, on("clean", 1, 2)) == [at(1), at(4)]


def test_a_tick_stays_skipped_if_no_later_run_is_known(driver):
    slow(driver, 1)
    driver.accept("copy", 2, origin=Origin.SCHEDULE, max_active=1, overlap=Overlap.SKIP)
    assert counted_ticks(driver.table, on("copy", 2)) == [at(2)]
    assert counted_ticks(driver.table, on("copy")) == []
