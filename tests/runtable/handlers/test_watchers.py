"""A watcher is deleted and renamed in the same command as its job."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.schedule_rows import ScheduleTerms, Starts, Timetable
from agent.runtable.ticks.triggered import watcher_of
from tests.runtable.scheduling import SPEC, Scheduling

ROW = Job("n", SPEC, "me", "", "", "python", 0)
PLAIN = ScheduleTerms(Timetable(""))


def watching(job: str) -> ScheduleTerms:
    return replace(PLAIN, starts=Starts(continuous=True, target=job))


@pytest.fixture
def driver() -> Scheduling:
    driver = Scheduling()
    driver.found()
    terms = {"ship": PLAIN, "ship--watch": watching("ship")}
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", dict.fromkeys(terms, ROW), {}, terms)).ok
    return driver


def test_a_watcher_is_deleted_with_its_job(driver: Scheduling) -> None:
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "other", "ship")).code == "unknown_job"
    assert watcher_of(driver.table.rows, "p", "ship")
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "ship")).ok
    assert ("ship--watch" in driver.table.rows.jobs["p"], driver.table.rows.triggered) == (False, {})


@pytest.mark.parametrize(("name", "is_kept"), [("other", True), ("ship", False)])
def test_an_apply_deletes_only_watchers_of_its_own_jobs(driver: Scheduling, name: str, *, is_kept: bool) -> None:
    put = c.PutScheduledJobs(driver.now_ms, "p", {name: ROW}, {}, {name: PLAIN}, ended_watchers=("ship--watch",))
    assert driver.say(put).ok
    assert ("ship--watch" in driver.table.rows.jobs["p"]) is is_kept


def test_a_job_is_renamed_only_together_with_its_watcher(driver: Scheduling) -> None:
    alone = c.RenameJob(driver.now_ms, "p", "ship", "send", ROW, JobResources(), PLAIN)
    assert driver.say(alone).code == "stale"
    assert driver.say(replace(alone, watcher=(ROW, watching("send")))).ok
    assert [name for name in driver.table.rows.jobs["p"] if name.startswith("s")] == ["send", "send--watch"]
    assert watcher_of(driver.table.rows, "p", "send") == "send--watch"
