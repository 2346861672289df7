"""What a tick record keeps for the periods of ticks: former windows, added ticks, skipped input and dismissed gaps."""

from __future__ import annotations

import pytest
from msgspec.structs import astuple, replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import NEVER, Origin, Overlap
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import DISMISSED_MAX, FOR_EVER, TickState
from agent.runtable.rows.window_rows import (
    ADDED_MAX,
    WINDOWS_MAX,
    Added,
    NewTick,
    ReplacedWindow,
    WindowTerms,
    WindowUntil,
)
from agent.runtable.ticks import former_windows, overlap_skips
from tests.runtable.builders import HOUR_MS, task
from tests.runtable.hourly import HOURLY, Hourly, at, hours, on
from tests.runtable.repairing import Repairing, repaired

DAY, WEEK, HOUR = (WindowTerms(3, size) for size in ("1d", "1w", "1h"))
HALF_MS = HOUR_MS // 2
AFTER_J = {"timetable": Timetable(""), "after": "p/j"}


def end_window(driver: Hourly, terms: WindowTerms | None, name: str = "j") -> None:
    job = Job("n", "0" * 64, "me", "", "0 * * * *", "bq2bq", driver.now_ms)
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", {name: job}, {}, {name: HOURLY}, windows={name: terms})).ok


def submit(driver: Hourly, job: str, tick_ms: int, previous_ms: int) -> c.SubmitRun:
    return c.SubmitRun(
        driver.now_ms, f"{job}-{driver.index}", "p", "n", job, tick_ms, Origin.REPLAY, "me", "a1", "", "", HOUR_MS,
        "bundle", 72 * HOUR_MS, 24 * HOUR_MS, (task(),), previous_ms=previous_ms,
    )  # fmt: skip


def correct(driver: Hourly, tick_ms: int, through_ms: int = FOR_EVER, job: str = "j") -> None:
    run = c.SubmitCorrecting(*astuple(submit(driver, job, tick_ms, tick_ms - HOUR_MS)))
    assert driver.say(replace(run, window=HOUR, corrects=((NEVER, through_ms),))).ok


def half_past(job: str, hour: int) -> NewTick:
    tick_ms = at(hour) + HALF_MS
    return NewTick(f"p/{job}", at(hour), Added(tick_ms, tick_ms, at(hour), tick_ms, "UTC"))


def add(driver: Repairing, *ticks: NewTick) -> str:
    """Add ticks with a repair that is cancelled at once, and return the code of its command."""
    name = f"r{driver.index}-"
    code = driver.say(replace(driver.command([repaired("j", 9)], name=name), added=ticks)).code
    driver.stop(f"{name}1")
    return code


def run_half_past(driver: Hourly, job: str, hour: int) -> None:
    run = submit(driver, job, at(hour) + HALF_MS, at(hour))
    assert driver.say(run).ok
    driver.go("bq2bq", None, run.run_id)


def test_each_change_of_a_window_adds_a_former_one_and_equal_neighbours_are_joined() -> None:
    driver = Hourly().begin("j")
    for hour, terms in ((10, DAY), (10, HOUR), (11, WEEK), (12, WEEK)):
        driver.now_ms = at(hour)
        end_window(driver, terms)
    assert driver.record("j").windows == (WindowUntil(at(10), DAY), WindowUntil(at(12), WEEK))
    assert former_windows.windows_known_after_ms(driver.record("j")) == NEVER


def test_a_changed_preset_ends_the_windows_of_its_scheduled_jobs() -> None:
    driver = Hourly().begin("j")
    assert driver.say(c.PutProject(driver.now_ms, "p", windows={"j": DAY, "manual": DAY})).ok
    assert driver.record("j").windows == (WindowUntil(at(10), DAY),)
    assert "p/manual" not in driver.table.rows.records


def test_the_ticks_of_a_deleted_job_keep_its_window_until_it_is_applied_again() -> None:
    driver = Hourly().begin("j")
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "j", window=WEEK)).ok
    driver.now_ms = at(15)
    driver.put("j")
    assert driver.record("j").windows == (WindowUntil(at(15), WEEK),)


def test_the_past_of_a_job_that_an_earlier_release_has_deleted_has_no_known_window() -> None:
    driver = Hourly().begin("j")
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "j")).ok
    driver.table.put_record("p/j", replace(driver.record("j"), windows=()))
    driver.now_ms = at(15)
    driver.put("j")
    assert former_windows.windows_known_after_ms(driver.record("j")) == at(15)


def test_the_oldest_windows_beyond_the_limit_become_unknown() -> None:
    driver = Hourly().begin("j")
    for number in range(WINDOWS_MAX + 3):
        driver.now_ms = at(10 + number)
        end_window(driver, WindowTerms(3, f"{number + 1}h"))
    record = driver.record("j")
    assert len(record.windows) == WINDOWS_MAX + 1
    assert former_windows.windows_known_after_ms(record) == at(12)


def test_only_the_timetables_that_this_release_has_ended_have_known_windows() -> None:
    driver = Hourly().begin("j")
    for hour in (10, 11):
        driver.now_ms = at(hour)
        driver.put("j", timetable=Timetable(f"{hour} * * * *"))
    record = driver.record("j")
    assert former_windows.timetables_known_after_ms(record) == NEVER
    assert former_windows.timetables_known_after_ms(replace(record, known_periods=1)) == at(10)


def test_a_tick_keeps_the_window_of_the_run_that_corrects_it() -> None:
    driver = Hourly().begin("j")
    end_window(driver, DAY)
    correct(driver, at(3))
    correct(driver, at(4))
    correct(driver, at(7), through_ms=at(6))  # its bundle keeps the former window
    driver.now_ms = at(12)
    correct(driver, at(12))
    correct(driver, at(3), job="manual")
    assert driver.record("j").windows == (WindowUntil(at(2), DAY), WindowUntil(at(4), HOUR), WindowUntil(at(10), DAY))


def test_the_record_keeps_the_window_with_which_a_corrected_tick_had_succeeded() -> None:
    driver = Hourly().begin("j")
    for hour in (2, 3, 4, 6):
        driver.ran("j", hour, origin=Origin.SCHEDULE)
    end_window(driver, DAY)
    for hour in (4, 2, 3, 5, 6):  # the tick of 05:00 has never run
        correct(driver, at(hour))
    assert driver.record("j").replaced_windows == (ReplacedWindow(at(1), at(4), DAY), ReplacedWindow(at(5), at(6), DAY))


def test_an_added_tick_is_missing_until_its_own_run_succeeds() -> None:  # P13
    driver = Repairing().begin("j")
    driver.ran("j", 3)
    later = driver.accept("j", 4)
    assert add(driver, half_past("j", 3)) == "ok"
    driver.go("bq2bq", None, later)  # it was created when its span still had that time
    states = [driver.record("j").states.at(at_ms) for at_ms in (at(3), at(3) + HALF_MS, at(4))]
    assert states == [TickState.SUCCESS, TickState.BLOCKED, TickState.SUCCESS]
    run_half_past(driver, "j", 3)
    assert driver.record("j").states.states == (TickState.NONE, TickState.SUCCESS)


@pytest.mark.parametrize(
    ("tick", "code"),
    [
        (half_past("j", 3), "replay_overlap"),
        (half_past("j", 10), "invalid"),
        (half_past("unknown", 3), "unknown_job"),
    ],
)
def test_a_tick_is_added_only_once_and_only_in_the_past_of_a_scheduled_job(tick: NewTick, code: str) -> None:
    driver = Repairing().begin("j")
    assert add(driver, half_past("j", 3)) == "ok"
    assert add(driver, half_past("j", 4), tick) == code
    assert len(driver.record("j").added) == 1


def test_a_job_has_a_limit_of_added_ticks() -> None:  # P12
    driver = Repairing().begin("j")
    ticks = [NewTick("p/j", at(3), Added(at(3) + n, n, n, n, "UTC")) for n in range(1, ADDED_MAX + 2)]
    assert add(driver, *ticks) == "replay_overlap"


def test_a_follower_follows_only_the_added_ticks_that_it_has_too() -> None:
    driver = Repairing().begin("j")
    driver.put("f", **AFTER_J)
    assert add(driver, half_past("j", 3), half_past("j", 5), half_past("f", 5)) == "ok"
    run_half_past(driver, "j", 3)
    run_half_past(driver, "j", 5)
    assert driver.table.rows.schedules["p/f"].pending == (at(5) + HALF_MS,)


def test_the_own_added_tick_of_a_follower_stays_missing_when_the_followed_job_runs() -> None:
    driver = Repairing().begin("j")
    driver.put("f", **AFTER_J)
    assert add(driver, half_past("f", 3), half_past("f", 7)) == "ok"
    driver.accept("j", 4)
    assert driver.state("f", 4) is TickState.FOLLOWING
    assert driver.record("f").states.at(at(3) + HALF_MS) is TickState.BLOCKED


def test_a_skip_for_input_that_overlap_has_skipped_is_remembered_until_the_tick_runs() -> None:
    driver = Hourly().begin("j", "r", "below")
    driver.put("f", **AFTER_J)
    slow = driver.accept("j", 1, max_active=1, overlap=Overlap.SKIP)
    driver.accept("j", 2, max_active=1, overlap=Overlap.SKIP, origin=Origin.SCHEDULE)
    driver.go("bq2bq", None, slow)
    driver.accept("r", 2, on("f", 2), origin=Origin.SCHEDULE)
    assert driver.state("j", 2) is TickState.OVERLAP_SKIPPED
    assert list(overlap_skips.within(driver.table, "p/f", NEVER, FOR_EVER)) == [(at(1), at(2))]
    assert list(overlap_skips.within(driver.table, "p/unknown", NEVER, FOR_EVER)) == []

    driver.accept("below", 2, on("j", 2), origin=Origin.SCHEDULE)
    driver.accept("below", 3, on("below", 2))
    driver.ran("j", 2)
    assert driver.state("j", 2) is TickState.SUCCESS
    assert driver.state("below", 2) is TickState.SKIPPED
    assert hours(driver.record("below").without_input) == [2, 3]
    driver.ran("below", 2)
    assert hours(driver.record("below").without_input) == [3]


def dismiss(driver: Hourly, periods: dict[str, tuple[tuple[int, int], ...]], why: str = "closed") -> str:
    return driver.say(c.DismissGaps(driver.now_ms, periods, why, By("me"))).code


def test_dismissed_gaps_are_kept_and_audited() -> None:
    driver = Hourly().begin("j")
    assert dismiss(driver, {"p/j": ((at(1), at(2)), (at(4), at(6)))}) == "ok"
    assert hours(driver.record("j").dismissed_gaps) == [2, 5, 6]
    assert "closed" in driver.table.rows.changes[-1].what


def test_gaps_are_dismissed_all_or_none() -> None:
    driver = Hourly().begin("j")
    past = ((at(1), at(2)),)
    assert dismiss(driver, {"p/j": past}, why="") == "invalid"
    assert dismiss(driver, {"p/j": ((at(1), at(11)),)}) == "invalid"
    assert dismiss(driver, {"p/j": past, "p/unknown": past}) == "unknown_job"
    many = tuple((start_ms, start_ms + 1) for start_ms in range(0, DISMISSED_MAX + 2, 2))
    assert dismiss(driver, {"p/j": many}) == "too_many_dismissals"
    assert driver.record("j").dismissed_gaps.is_empty
