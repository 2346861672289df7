"""A watcher is deleted, renamed and switched together with its job, and its events outlast long waits."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.model import Origin, Overlap, Reason
from agent.runtable.rows.schedule_rows import ScheduleTerms, Starts, Timetable
from agent.runtable.rows.state_rows import StoredState
from agent.runtable.runs.patience import BACKLOG_MS
from agent.runtable.ticks.triggered import watcher_of
from tests.runtable.builders import HOUR_MS, task
from tests.runtable.scheduling import SPEC, Scheduling

ROW = Job("n", SPEC, "me", "", "", "python", 0)
DAY_MS = 24 * HOUR_MS
PLAIN = ScheduleTerms(Timetable(""))


def watching(job: str, *, has_cursor: bool = False) -> ScheduleTerms:
    return replace(PLAIN, starts=Starts(continuous=True, target=job, has_cursor=has_cursor))


def put(driver: Scheduling, terms: dict[str, ScheduleTerms], *ended: str) -> None:
    jobs = dict.fromkeys(terms, ROW)
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", jobs, {}, terms, ended_watchers=ended)).ok


def submit_event(driver: Scheduling, run_id: str, queue_hours: int = 24) -> str:
    """Submit the run of an event to a serial job, and return its key."""
    key = f"{BY_WATCHER}epoch/event/{run_id}"
    run = c.SubmitRun(
        driver.now_ms, run_id, "p", "n", "ship", driver.now_ms, Origin.EVENT, BY_WATCHER, "a1", key, "", DAY_MS,
        "bundle", 2 * BACKLOG_MS, queue_hours * HOUR_MS, (task(),), 1, Overlap.QUEUE,
    )  # fmt: skip
    assert driver.say(run).ok
    return key


@pytest.fixture
def driver() -> Scheduling:
    driver = Scheduling()
    driver.found()
    put(driver, {"ship": PLAIN, "ship--watch": watching("ship")})
    return driver


def test_a_watcher_is_deleted_with_its_job(driver: Scheduling) -> None:
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "other", "ship")).code == "unknown_job"
    assert watcher_of(driver.table.rows, "p", "ship")
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "ship")).ok
    assert ("ship--watch" in driver.table.rows.jobs["p"], driver.table.rows.triggered) == (False, {})


@pytest.mark.parametrize(("name", "is_kept"), [("other", True), ("ship", False)])
def test_an_apply_deletes_only_watchers_of_its_own_jobs(driver: Scheduling, name: str, *, is_kept: bool) -> None:
    put(driver, {name: PLAIN}, "ship--watch")
    assert ("ship--watch" in driver.table.rows.jobs["p"]) is is_kept


def test_a_job_is_renamed_only_together_with_its_watcher(driver: Scheduling) -> None:
    alone = c.RenameJob(driver.now_ms, "p", "ship", "send", ROW, JobResources(), PLAIN)
    assert driver.say(alone).code == "stale"
    assert driver.say(replace(alone, watcher=(ROW, watching("send")))).ok
    assert [name for name in driver.table.rows.jobs["p"] if name.startswith("s")] == ["send", "send--watch"]
    assert watcher_of(driver.table.rows, "p", "send") == "send--watch"


def test_a_disabled_job_stays_disabled_when_it_loses_or_gains_a_watcher(driver: Scheduling) -> None:
    driver.disable("ship--watch")
    put(driver, {"ship": PLAIN, "ship--watch": watching("ship")})
    put(driver, {"ship": ScheduleTerms(Timetable("0 * * * *"))}, "ship--watch")
    assert driver.table.rows.schedules["p/ship"].off is not None
    put(driver, {"ship": PLAIN, "ship--watch": watching("ship")})
    assert driver.table.rows.triggered["p/ship--watch"].off is not None


def test_a_job_that_is_enabled_while_it_has_a_watcher_stays_enabled_on_a_schedule(driver: Scheduling) -> None:
    hourly = {"ship": ScheduleTerms(Timetable("0 * * * *"))}
    put(driver, hourly, "ship--watch")
    driver.disable("ship")
    put(driver, {"ship": PLAIN, "ship--watch": watching("ship")})
    driver.enable("ship--watch")
    put(driver, hourly, "ship--watch")
    assert driver.table.rows.schedules["p/ship"].off is None


@pytest.mark.parametrize(
    ("has_cursor", "requests_max", "is_kept"), [(True, 4, True), (True, 3, False), (False, 4, False)]
)
def test_p2_a_key_is_kept_until_the_cursor_has_passed_its_event(
    driver: Scheduling, *, has_cursor: bool, requests_max: int, is_kept: bool
) -> None:
    put(driver, {"ship": PLAIN, "ship--watch": watching("ship", has_cursor=has_cursor)})
    assert driver.say(c.SetLimits(driver.now_ms, replace(driver.table.rows.limits, requests_max=requests_max))).ok
    driver.table.put_state("p/ship--watch", StoredState(b'{"last":0}', 1, at_ms=driver.now_ms + 500))
    key = submit_event(driver, "e1")
    driver.go("bq2bq", run_id="e1")
    driver.pass_time(3 * DAY_MS)
    assert (key in driver.table.rows.requests) is is_kept
    driver.table.put_state("p/ship--watch", StoredState(b'{"last":1}', 2, at_ms=driver.now_ms))
    driver.pass_time(DAY_MS)
    assert key not in driver.table.rows.requests


@pytest.mark.parametrize(("queue_hours", "days"), [(24, 7), (23, 1)])
def test_an_event_waits_a_week_for_its_turn_unless_its_job_sets_a_short_limit(
    driver: Scheduling, queue_hours: int, days: int
) -> None:
    submit_event(driver, "slow")
    driver.plan()
    driver.start("bq2bq", "slow")
    submit_event(driver, "next", queue_hours)
    for _day in range(days):
        assert driver.run("next").held
        driver.pass_time(DAY_MS)
    assert driver.run("next").reason is Reason.QUEUE_TIMEOUT
