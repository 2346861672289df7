"""Jobs that another scheduler runs, that are taken over, and that go back."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import RunState
from agent.runtable.rows.schedule_rows import OffReason, Schedule, ScheduleTerms, Timetable
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.schedule_ticks import mark_ms
from agent.runtable.ticks.tick_record import state_of
from tests.runtable.builders import HOUR_MS, START_MS
from tests.runtable.scheduling import SPEC, Scheduling


@pytest.fixture
def driver() -> Scheduling:
    return Scheduling().found()


def enable(driver: Scheduling) -> None:
    terms = {"j": ScheduleTerms(Timetable("0 * * * *", catch_up=True))}
    assert driver.say(c.EnableSchedules(driver.now_ms, "p", terms)).ok


def disable(driver: Scheduling, *, external: bool) -> None:
    assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("j",), "back to Airflow", external=external)).ok


def row(driver: Scheduling) -> Schedule:
    return driver.table.rows.schedules["p/j"]


@pytest.mark.parametrize("disabled_before", [False, True])
def test_a_job_that_goes_back_to_another_scheduler_begins_with_its_next_tick_when_it_returns(
    driver: Scheduling, *, disabled_before: bool
) -> None:
    driver.give(1)
    if disabled_before:
        disable(driver, external=False)
        driver.pass_time(HOUR_MS)
    disable(driver, external=True)
    off = row(driver).off
    assert off is not None
    assert (off.reason, off.at_ms, off.text) == (OffReason.NOT_TAKEN_OVER, driver.now_ms, "back to Airflow")
    driver.pass_time(5 * HOUR_MS)
    enable(driver)
    assert row(driver).off is None
    assert row(driver).since_ms == mark_ms(driver.table.rows, "p", "j") == driver.now_ms > START_MS + 5 * HOUR_MS


def test_it_stays_with_the_other_scheduler_if_it_is_disabled_here(driver: Scheduling) -> None:
    disable(driver, external=True)
    before = row(driver)
    disable(driver, external=False)
    assert row(driver) == before


@pytest.mark.parametrize(("reported", "expected"), [(0, 1), (3, 3), (9, 5)])
def test_a_take_over_continues_after_a_given_tick_between_the_mark_and_now(
    driver: Scheduling, reported: int, expected: int
) -> None:
    """P2: a tick that has run here gets no second run."""
    driver.give(1)
    disable(driver, external=True)
    driver.pass_time(4 * HOUR_MS)
    driver.enable("j", j=START_MS + reported * HOUR_MS)
    assert mark_ms(driver.table.rows, "p", "j") == START_MS + expected * HOUR_MS
    assert driver.give(expected + 1).ok


def test_a_take_over_after_a_restore_gives_no_run_to_ticks_from_before_it(driver: Scheduling) -> None:
    disable(driver, external=True)
    driver.pass_time(4 * HOUR_MS)
    assert driver.say(c.NextGeneration(driver.now_ms)).ok
    driver.enable("j", j=START_MS + HOUR_MS)
    assert (row(driver).skip_ms, row(driver).skip_reason) == (driver.now_ms, "restored")


@pytest.mark.parametrize("state", [RunState.SUCCESS, RunState.FAILED])
def test_a_follower_shares_only_the_captured_runs_since_it_began(driver: Scheduling, state: RunState) -> None:
    disable(driver, external=True)
    driver.pass_time(2 * HOUR_MS)
    job = Job("n", SPEC, "me", "", "", "bq2bq", driver.now_ms)
    terms = ScheduleTerms(Timetable(""), after="p/j")
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", {"mail": job}, {}, {"mail": terms})).ok
    driver.pass_time(2 * HOUR_MS)
    before_ms, since_ms = START_MS + HOUR_MS, START_MS + 3 * HOUR_MS
    for at_ms in (before_ms, since_ms):
        assert driver.say(
            c.ImportRun(driver.now_ms, f"x{at_ms}", "p", "n", "j", at_ms, state, "me", "a1", reported_ms=(1, 2))
        ).ok
    is_success = state is RunState.SUCCESS
    assert driver.table.rows.schedules["p/mail"].pending == ((since_ms,) if is_success else ())
    states = [state_of(driver.table, "p", "mail", at_ms) for at_ms in (before_ms, since_ms)]
    assert states == [TickState.NONE, TickState.DUE if is_success else TickState.FOLLOWED_FAILED]
