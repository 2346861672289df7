"""What the table records when a run without a tick changes the data of ticks."""

import pytest

from agent.runtable.rows.model import Origin, Reason
from agent.runtable.rows.tick_rows import REWRITES_MAX, TickState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import changed_at
from tests.runtable.hourly import Hourly, at


@pytest.fixture
def driver():
    return Hourly().begin("load")


def by_hand(driver, first, last, reason=None, job="load"):
    return driver.ran(job, 9, reason=reason, origin=Origin.MANUAL, rewrites=((at(first) - 1, at(last)),))


def rewritten(driver):
    return [(one.after_ms + 1, one.tick_ms) for one in driver.table.rows.results.values() if one.rewritten]


def test_a_successful_run_changes_the_due_ticks_in_its_window_but_not_their_states(driver):
    driver.ran("load", 1)
    before = changed_at(driver.table, ("p", "load"), [at(1)])
    by_hand(driver, 2, 15)
    assert rewritten(driver) == [(at(2), driver.table.rows.time_ms)]
    assert driver.state("load", 2) is TickState.NONE
    for table in (driver.table, Table.load([driver.table.dump()])):
        assert changed_at(table, ("p", "load"), [at(1)]) == before
        assert changed_at(table, ("p", "load"), [at(1), at(2)]) == table.changed["p", "load"] == driver.index


def test_a_manual_run_that_fails_after_its_task_began_may_have_half_written_its_ticks(driver):
    by_hand(driver, 1, 1, Reason.EXIT_CODE)
    by_hand(driver, 2, 2)
    assert [one.half_written for one in driver.table.rows.results.values() if one.rewritten] == [True, False]


def test_nothing_is_recorded_for_a_failed_event_a_future_tick_or_a_job_without_ticks(driver):
    driver.ran("load", 9, reason=Reason.EXIT_CODE, origin=Origin.EVENT, rewrites=((at(1) - 1, at(1)),))
    by_hand(driver, 15, 15)
    by_hand(driver, 1, 1, job="unscheduled")
    assert (rewritten(driver), driver.record("load").rewrites) == ([], ())


@pytest.mark.parametrize(("reason", "half_written"), [(None, [False, True]), (Reason.EXIT_CODE, [True, False])])
def test_a_mark_counts_like_the_result_that_it_gives(driver, reason, half_written):
    driver.mark_run(by_hand(driver, 1, 1, reason), failed=reason is None)
    assert [one.half_written for one in driver.table.rows.results.values() if one.rewritten] == half_written


def test_the_record_keeps_only_the_newest_rewrites_and_none_that_a_later_one_contains_p12(driver):
    for first, last in ((2, 2), (5, 5), (1, 3)):
        by_hand(driver, first, last)
    assert [one.through_ms for one in driver.record("load").rewrites] == [at(5), at(3)]
    for hour in range(REWRITES_MAX):
        by_hand(driver, -hour, -hour)
    assert len(driver.record("load").rewrites) == REWRITES_MAX
