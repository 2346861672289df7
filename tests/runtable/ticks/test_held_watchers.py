"""The watchers of a restored cluster, which wait for `prime cluster resume`."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.schedule_rows import OffCause, ScheduleTerms, Starts, Timetable
from agent.runtable.table import Table
from agent.runtable.ticks import held_watchers, triggered
from tests.runtable.scheduling import Scheduling

TARGETS = {"a--watch": "a", "b--watch": "b", "off--watch": "off", "poll": ""}


@pytest.fixture
def driver() -> Scheduling:
    driver = Scheduling().found()
    terms = {name: ScheduleTerms(Timetable(""), starts=Starts(True, target=job)) for name, job in TARGETS.items()}
    rows = {name: Job("n", "spec", "me", "", "", "sh", 0) for name in terms}
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", rows, {}, terms)).ok
    driver.disable("off--watch")
    held_watchers.hold(driver.table)
    return driver


def due(table: Table) -> list[str]:
    return [name for name in TARGETS if triggered.due_ms(table, f"p/{name}") is not None]


def resume(driver: Scheduling) -> str:
    return driver.say(c.ResumeCluster(driver.now_ms, False, By("anna", "a1"))).code


def test_only_watchers_wait_and_a_resume_starts_only_those_that_were_enabled(driver: Scheduling) -> None:
    assert due(Table.load(driver.table.image())) == ["poll"]
    generation_ms = driver.table.rows.generation_ms
    assert [resume(driver), resume(driver)] == ["ok", "not_paused"]
    assert due(driver.table) == ["a--watch", "b--watch", "poll"]
    assert driver.table.rows.generation_ms == generation_ms  # which would make schedules skip their due ticks


@pytest.mark.parametrize("cause", [OffCause.NAME, OffCause.ALL, OffCause.ENVIRONMENT])
def test_a_watcher_that_is_disabled_while_it_waits_stays_disabled(driver: Scheduling, cause: OffCause) -> None:
    assert driver.say(c.DisableSchedules(driver.now_ms, "p", ("a--watch",), "retired", cause=cause)).ok
    assert resume(driver) == "ok"
    assert due(driver.table) == ["b--watch", "poll"]


def test_enabling_one_watcher_leaves_the_others_waiting(driver: Scheduling) -> None:
    driver.enable("a--watch")
    assert (due(driver.table), held_watchers.paths(driver.table.rows)) == (["a--watch", "poll"], ["p/b--watch"])
