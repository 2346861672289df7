"""Ticks that nobody wanted to be missed are told of at once, and their replay resolves what that began."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import Origin
from agent.runtable.rows.notification_rows import Event, EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import Missed, MissedReason, ScheduleTerms, Timetable
from agent.runtable.ticks.schedule_ticks import mark_ms
from tests.runtable.builders import HOUR_MS, START_MS, task
from tests.runtable.replaying import Replaying, plan_of, template

FAILURE = NotificationRule(EventKind.FAILURE, "pager", "f", resolves=True)
MISSED = NotificationRule(EventKind.MISSED, "slack", "m")
AGAIN = NotificationRule(EventKind.MISSED, "pager", "m2", resolves=True)
SUCCESS = NotificationRule(EventKind.SUCCESS, "hook", "s")
WANTS = (FAILURE, SUCCESS, MISSED, AGAIN)
DAY_MS = 24 * HOUR_MS


def scheduled() -> Replaying:
    driver = Replaying()
    driver.found()
    job = Job("n", "0" * 64, "me", "", "@daily", "bq2bq", driver.now_ms)
    terms = {"j": ScheduleTerms(Timetable("@daily"))}
    assert driver.say(c.PutScheduledJobs(driver.now_ms, "p", {"j": job}, {}, terms)).ok
    driver.pass_time(30 * DAY_MS)
    return driver


def miss(driver: Replaying, *missed: Missed, run: bool = True) -> None:
    """The leader passes ticks over."""
    rows, last_ms = driver.table.rows, missed[-1].last_ms
    given = replace(template(), run_id="x", wants=WANTS, origin=Origin.SCHEDULE, instances=(task(),))
    state = ("0" * 64, rows.schedules["p/j"].revision, mark_ms(rows, "p", "j"))
    cmd = c.ScheduleTicks(driver.now_ms, "p", "j", *state, last_ms, missed, given if run else None)
    assert driver.say(cmd).ok


def days(first: int, last: int, reason: MissedReason = MissedReason.OUTAGE) -> Missed:
    return Missed(START_MS + first * DAY_MS, START_MS + last * DAY_MS, last - first + 1, reason)


def events(driver: Replaying) -> list[Event]:
    return list(driver.table.rows.events.values())


def test_a_range_of_missed_ticks_is_told_of_once_for_each_endpoint() -> None:
    driver = scheduled()
    miss(driver, days(1, 3))
    assert [(told.kind, told.endpoint) for told in events(driver)] == [("missed", "pager"), ("missed", "slack")]
    told = events(driver)[0]
    assert (told.scheduled_at_ms, told.last_tick_ms, told.ticks) == (START_MS + DAY_MS, START_MS + 3 * DAY_MS, 3)
    assert (told.run_id, told.job, told.reason, told.bundle) == ("", "j", "outage", template().bundle)


def test_a_range_that_goes_on_is_told_of_as_one() -> None:
    driver = scheduled()
    miss(driver, days(1, 3))
    miss(driver, days(4, 4))
    assert [(told.scheduled_at_ms, told.ticks) for told in events(driver) if told.endpoint == "pager"] == [
        (START_MS + DAY_MS, 3),
        (START_MS + DAY_MS, 4),
    ]


def test_two_ranges_of_one_decision_are_told_of_both() -> None:
    driver = scheduled()
    miss(driver, days(1, 3), days(4, 4, MissedReason.LATE))
    assert [told.reason for told in events(driver)] == ["outage", "outage", "late", "late"]


def test_ticks_that_somebody_wanted_to_be_missed_are_not_told_of() -> None:
    driver = scheduled()
    miss(driver, days(1, 1, MissedReason.DISABLED), days(2, 2, MissedReason.REPLAYED))
    miss(driver, days(3, 3), run=False)
    assert events(driver) == []


def test_the_replay_of_a_whole_range_resolves_what_it_began() -> None:
    driver = scheduled()
    miss(driver, days(1, 1), days(2, 2, MissedReason.DISABLED), days(9, 10))
    before = len(events(driver))
    job = plan_of(1, run=replace(template(), wants=WANTS)).jobs[0]
    job = replace(job, stretches=((START_MS + DAY_MS, START_MS + DAY_MS + 59_999),))
    driver.create(replace(plan_of(1), jobs=(job,)), "r-1")
    driver.say(driver.next("r-1", 1))
    (run_id,) = driver.table.replaying.runs("r-1")
    driver.go("bq2bq", run_id=run_id)
    driver.say(driver.next("r-1", 1))
    (resolved,) = [told for told in events(driver)[before:] if told.kind is EventKind.RESOLVED]
    assert (resolved.endpoint, resolved.scheduled_at_ms, resolved.ticks) == ("pager", START_MS + DAY_MS, 1)
