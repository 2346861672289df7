"""A tick that runs again: the dismissals of the ticks after it hold."""

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.model import InstanceState, Reason, RunState
from agent.runtable.rows.schedule_rows import OnStale, Timetable
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.ticks import followers, tick_record
from tests.runtable.hourly import Hourly, at, hours

TICK = 11


@pytest.fixture
def d():
    """`load -> mail -> archive`, just after a tick was due."""
    driver = Hourly().begin("load")
    driver.put("mail", timetable=Timetable(""), after="p/load", on_stale=OnStale.IGNORE)
    driver.put("archive", timetable=Timetable(""), after="p/mail")
    driver.now_ms = at(TICK)
    return driver


def dismiss(d, job):
    seen = c.SeenTicks(f"p/{job}", at(TICK - 1), at(TICK), d.state(job, TICK))
    assert d.say(c.DismissTicks(d.now_ms, (seen,), d.index, "no mails for the past", By("ana", "a1"))).ok


def miss_the_mail(d):
    row = d.table.rows.schedules["p/mail"]
    d.table.put_schedule("p/mail", replace(row, pending=()))
    tick_record.put(d.table, "p/mail", Span(at(TICK - 1), at(TICK), TickState.OUTAGE))


def loaded_without_mail(d):
    """Let the load succeed, and the mail be missed and dismissed. Return the run of the load."""
    run_id = d.ran("load", TICK)
    miss_the_mail(d)
    dismiss(d, "mail")
    dismiss(d, "archive")
    return run_id


def run_again(d, run_id, reason=None):
    d.clear(run_id, "bq2bq")
    d.go("bq2bq", reason, run_id)


def is_closed(d, job="mail"):
    return hours(d.record(job).dismissed) == [TICK] and not d.table.rows.schedules[f"p/{job}"].pending


def test_a_dismissal_outlasts_failed_and_successful_repeats_of_the_tick_before(d):
    run_id = loaded_without_mail(d)
    run_again(d, run_id, Reason.EXIT_CODE)
    assert (d.record("load").repeated, is_closed(d), is_closed(d, "archive")) == ((at(TICK),), True, True)
    run_again(d, run_id)
    assert (d.record("load").repeated, is_closed(d), is_closed(d, "archive")) == ((), True, True)


def test_the_first_success_of_the_tick_before_ends_a_dismissal(d):
    run_id = d.failed("load", TICK)
    dismiss(d, "mail")
    run_again(d, run_id)
    assert (hours(d.record("mail").dismissed), d.state("mail", TICK)) == ([], TickState.DUE)


def test_a_dismissal_outlasts_another_failure_of_the_tick_before(d):
    run_id = d.failed("load", TICK)
    dismiss(d, "mail")
    dismiss(d, "archive")
    run_again(d, run_id, Reason.EXIT_CODE)
    assert (is_closed(d), is_closed(d, "archive")) == (True, True)


def test_a_dismissal_outlasts_the_failure_of_a_first_run_two_jobs_upstream(d):
    run_id = d.failed("load", TICK)
    dismiss(d, "archive")
    run_again(d, run_id, Reason.EXIT_CODE)
    assert (is_closed(d), is_closed(d, "archive")) == (False, True)


def test_a_dismissal_outlasts_a_first_success_that_gives_the_tick_no_run(d, monkeypatch):
    monkeypatch.setattr(followers, "PENDING_MAX", 0)
    run_id = d.failed("load", TICK)
    dismiss(d, "mail")
    run_again(d, run_id)
    assert is_closed(d)


def test_a_mark_as_failed_ends_a_dismissal(d):
    assert d.mark_run(loaded_without_mail(d)).ok
    assert (hours(d.record("mail").dismissed), d.record("load").repeated) == ([], ())


def test_a_mark_of_a_repeat_ends_a_dismissal(d):
    run_id = loaded_without_mail(d)
    d.clear(run_id, "bq2bq")
    assert d.mark("bq2bq", InstanceState.SUCCESS, run_id).ok
    assert (hours(d.record("mail").dismissed), d.state("mail", TICK)) == ([], TickState.DUE)


def test_an_import_ends_a_dismissal(d):
    run_again(d, loaded_without_mail(d), Reason.EXIT_CODE)
    d.report("load", TICK, RunState.SUCCESS)
    assert (hours(d.record("mail").dismissed), d.record("load").repeated) == ([], ())


@pytest.mark.parametrize(("on_stale", "pending"), [(OnStale.IGNORE, ()), (OnStale.WAIT, (at(TICK),))])
def test_a_repeat_does_not_send_the_mail_of_a_replay_again(d, on_stale, pending):
    d.put("mail", timetable=Timetable(""), after="p/load", on_stale=on_stale)
    run_id = loaded_without_mail(d)
    d.ran("mail", TICK)
    run_again(d, run_id)
    assert d.table.rows.schedules["p/mail"].pending == pending


@pytest.mark.parametrize(("reason", "state"), [(None, TickState.DUE), (Reason.EXIT_CODE, TickState.FOLLOWED_FAILED)])
def test_a_tick_that_is_dismissed_while_it_waits_for_a_repeat_gets_a_result(d, reason, state):
    run_id = d.ran("load", TICK)
    miss_the_mail(d)
    d.clear(run_id, "bq2bq")
    dismiss(d, "mail")
    d.go("bq2bq", reason, run_id)
    assert d.state("mail", TICK) is state
