"""Schedules run by themselves: the rules of docs/design/ticks.md, with the real scheduler in a time of its own."""

from __future__ import annotations

from unittest import mock

import pytest
from msgspec.structs import replace

from agent.errors import Refusal
from agent.leader.schedules import scheduler
from agent.leader.schedules.tick_deadlines import first_overdue, next_look_ms
from agent.runtable import commands as c
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import InstanceKind, InstanceState, Limits, Origin, Overlap, Reason, RunState
from agent.runtable.rows.replay_rows import ReplayPlan, Reprocess
from agent.runtable.rows.schedule_rows import MissedReason, OffReason
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.table import Table
from agent.runtable.ticks import followers
from agent.runtable.ticks.schedules import STRETCHES_MAX
from agent.service.schedules.status import TickFinder
from agent.util.timestamps import milliseconds
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import HOUR_MS, hook, sensor, task
from tests.runtable.replaying import job_of

DAYS = ["03-02 02:00", "03-03 02:00", "03-04 02:00"]


def daily(**terms: object) -> Timeline:
    """A daily job at 02:00, applied on 1 March at noon."""
    line = Timeline(at("03-01 12:00"))
    assert line.apply("j", "0 2 * * *", **terms).ok
    return line


def test_each_tick_gets_its_run_when_it_is_due() -> None:
    line = daily()
    line.until("03-02 01:59")
    assert line.given() == []
    line.until("03-04 12:00")
    assert (line.given(), line.missed()) == (DAYS, [])


def test_a_new_job_begins_with_its_next_tick_or_with_catch_up_at_its_start_date() -> None:
    assert daily(start_date="2026-02-25").given() == []
    line = daily(start_date="2026-02-25", catch_up=True)
    line.until("03-02 12:00")
    assert line.given() == ["02-26 02:00", "02-27 02:00", "02-28 02:00", "03-01 02:00", "03-02 02:00"]


def test_after_an_outage_the_latest_tick_runs_or_with_catch_up_all_of_them() -> None:
    line = daily()
    line.apply("all", "0 2 * * *", catch_up=True)
    line.apply("often", "*/5 * * * *")
    line.until("03-01 12:01")
    line.sleep("03-04 12:02")
    line.until("03-04 12:03")
    assert (line.given(), line.missed()) == (DAYS[-1:], [(*DAYS[:2], 2, MissedReason.OUTAGE)])
    assert (line.given("all"), line.missed("all")) == (DAYS, [])
    assert line.given("often") == ["03-04 12:00"]
    assert line.missed("often") == [("03-01 12:05", "03-04 11:55", 863, MissedReason.OUTAGE)]
    assert line.driver.table.rows.ticks_missed == {MissedReason.OUTAGE: 865}


def test_a_new_leader_continues_and_gives_nothing_twice() -> None:
    line = daily()
    line.lose = lambda command: isinstance(command, c.ScheduleTicks)  # the leader dies before it has proposed
    line.sleep("03-02 02:00")
    line.settle()
    assert line.given() == []
    line.lose = lambda _command: False
    line.elect()
    line.until("03-02 02:01")
    line.elect()
    line.until("03-02 12:00")
    assert line.given() == DAYS[:1]


@pytest.mark.parametrize("catch_up", [False, True])
def test_an_edit_creates_no_past_tick_and_loses_no_due_one(catch_up: bool) -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("early", "15 1 * * *", catch_up=catch_up)
    line.apply("late", "15 1 * * *", catch_up=catch_up)
    line.apply("midnight", "0 0 * * *", catch_up=catch_up)
    line.until("03-01 23:59")
    line.sleep(at("03-02 00:00").replace(second=1))  # the leader has not looked yet
    line.apply("midnight", "0 12 * * *", catch_up=catch_up)
    line.until("03-02 01:30")
    line.apply("early", "15 2 * * *", catch_up=catch_up)
    line.until("03-02 03:00")
    line.apply("late", "15 2 * * *", catch_up=catch_up)
    line.until("03-03 03:00")
    assert line.given("midnight") == ["03-02 00:00", "03-02 12:00"]
    assert line.given("early") == ["03-02 01:15", "03-02 02:15", "03-03 02:15"]
    assert line.given("late") == ["03-02 01:15", "03-03 02:15"]
    assert not any(line.row(job).earlier for job in ("early", "late", "midnight"))


def test_hourly_becomes_daily_and_continues() -> None:
    line = Timeline(at("03-01 22:30"))
    line.apply("j", "0 * * * *", catch_up=True, start_date="2026-03-01")
    line.until("03-01 23:30")
    assert len(line.given()) == 23
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-03-01")
    line.until("03-03 12:00")
    assert line.given()[23:] == DAYS[:2]


def test_disabled_for_days_then_enabled() -> None:
    line = daily()
    line.apply("all", "0 2 * * *", catch_up=True)
    assert line.disable("j").ok
    assert line.disable("all").ok
    line.until("03-04 12:00")
    assert line.given() == line.given("all") == []
    line.enable("j")
    line.enable("all")
    line.until("03-04 13:00")
    assert (line.given(), line.missed()) == ([], [(DAYS[0], DAYS[2], 3, MissedReason.DISABLED)])
    assert (line.given("all"), line.missed("all")) == (DAYS, [])
    line.until("03-05 12:00")
    assert line.given() == ["03-05 02:00"]


def test_no_tick_is_early_whatever_a_clock_says() -> None:
    line = daily()
    line.driver.now_ms = milliseconds(at("03-02 02:00"))  # the leader decides
    command = c.ScheduleTicks(
        milliseconds(at("03-02 01:00")), "p", "j", "j0".ljust(64, "0"), 0, milliseconds(line.now), line.driver.now_ms
    )
    assert line.say(command).code == "early"


def test_a_job_of_which_no_run_can_be_made_harms_only_itself() -> None:
    line = daily()
    line.apply("good", "0 2 * * *")
    line.refused["j"] = Refusal("spec_invalid", "no plugin", 422)
    line.until("03-02 12:00")
    assert (line.given(), line.given("good")) == ([], DAYS[:1])
    assert line.missed() == [(DAYS[0], DAYS[0], 1, MissedReason.INVALID)]
    line.refused["j"] = Refusal("not_stored", "try again", 503)
    line.until("03-03 02:10")
    assert (line.given(), line.given("good")) == ([], DAYS[:2])
    del line.refused["j"]
    line.until("03-03 02:11")
    assert line.given() == DAYS[1:2], "it stays due"


def test_a_full_table_refuses_ticks_which_stay_due() -> None:
    line = daily()
    line.say(c.SetLimits(line.driver.now_ms, Limits(runs_max=0)))
    line.until("03-02 12:00")
    assert line.given() == []
    line.say(c.SetLimits(line.driver.now_ms, Limits()))
    line.until("03-02 12:01")
    assert line.given() == DAYS[:1]


def test_schedules_leave_room_for_people_and_upstreams_go_first() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    names = [f"j{number:02}" for number in range(20)]
    for name in names:
        line.apply(name, "0 2 * * *")
    line.say(c.SetLimits(line.driver.now_ms, Limits(runs_max=10)))
    line.until("03-02 12:00")
    assert len(line.driver.table.rows.runs) == 9
    assert line.driver.submit(run_id="by hand").ok
    line.ends = RunState.SUCCESS
    line.end_runs()
    line.until("03-02 12:05")
    assert [line.given(name) for name in names] == [DAYS[:1]] * 20


def test_catching_up_delays_nobody_and_waits_in_no_queue() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.limits["old"] = (1, Overlap.SKIP)
    line.apply("old", "0 * * * *", catch_up=True, start_date="2026-02-01", at_once=1)
    line.apply("wide", "0 * * * *", catch_up=True, start_date="2026-02-01")
    line.apply("j", "5 12 * * *")
    line.until("03-01 12:10")
    runs = list(line.driver.table.rows.runs.values())
    assert line.given() == ["03-01 12:05"]
    assert [run.job for run in runs].count("old") == 1
    assert sum(run.catching_up for run in runs) == 4, "half of the slots"
    for _ in range(12):
        line.finish(next(run.id for run in line.driver.table.rows.runs.values() if run.catching_up))
        line.settle()
    assert not any(run.held for run in line.driver.table.rows.runs.values())
    hours = [f"02-01 {hour:02}:00" for hour in range(1, 24)]
    old, wide = line.given("old"), line.given("wide")
    assert (old, wide) == (hours[: len(old)], hours[: len(wide)])
    assert len(old) >= 4, "it gets its turns"


def test_many_blocked_jobs_keep_each_step_short_and_delay_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "AT_ONCE", 3)
    line, blocked = Timeline(at("03-01 12:00"), ends=None), [f"blocked{number}" for number in range(12)]
    for name in blocked:
        line.awaits[name] = "up"
        line.apply(name, "0 2 * * *", catch_up=True, start_date="2026-02-27")
    line.settle()
    line.apply("last", "0 2 * * *", catch_up=True, start_date="2026-02-28")
    line.apply("j", "1 12 * * *")
    line.sleep("03-01 12:01")
    line.elect()  # it finds all of them due
    line.settle()
    assert (line.given("last"), line.given()) == (["03-01 02:00"], ["03-01 12:01"])
    with mock.patch.object(scheduler, "decide", wraps=scheduler.decide) as decide:
        line.settle()
    assert decide.call_count <= 3, "a change of the table does not lead to a look at each of them"
    line.ends = RunState.SUCCESS
    line.apply("up", "0 2 * * *", catch_up=True, start_date="2026-02-27")
    line.until("03-01 12:02")
    assert [line.given(name) for name in blocked] == [["02-28 02:00", "03-01 02:00"]] * 12


def test_runs_that_wait_for_a_command_do_not_keep_another_job_from_catching_up() -> None:
    line = Timeline(at("03-01 12:00"), ends=None, plans=(sensor(), task()))
    line.apply("reads", "0 2 * * *", catch_up=True, start_date="2026-02-01")
    line.settle()
    line.plans = (task(),)
    line.apply("writes", "0 2 * * *", catch_up=True, start_date="2026-02-01")
    line.settle()
    assert (len(line.given("reads")), line.given("writes")) == (4, [])
    for run_id in list(line.driver.table.rows.runs):
        line.driver.go("file", Reason.EXIT_CODE, run_id)
    for count in range(1, 4):
        line.settle()
        assert (len(line.given("reads")), len(line.given("writes"))) == (4, count)
        line.finish(next(run.id for run in line.driver.table.rows.runs.values() if run.job == "writes"))


def test_a_job_catches_up_while_a_run_of_a_later_time_waits_for_a_command() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.limits["j"] = (1, Overlap.QUEUE)
    now_ms = line.driver.now_ms
    line.driver.submit(sensor(), task(), run_id="today", scheduled_at_ms=now_ms, max_active=1, overlap=Overlap.QUEUE)
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-02-01", at_once=1)
    line.settle()
    assert len(line.given()) == 1
    assert all(run.begun for run in line.driver.table.rows.runs.values())


def test_a_failed_tick_of_an_upstream_does_not_stop_a_job_that_catches_up() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.awaits["j"] = "up"
    for job in ("up", "j"):
        line.apply(job, "0 2 * * *", catch_up=True, start_date="2026-02-25")
    line.settle()
    for text in ("02-26", "02-27", "02-28", "03-01"):
        for run in [run for run in line.driver.table.rows.runs.values() if run.begun]:
            at_ms = milliseconds(at(f"{text} 02:00"))
            if run.scheduled_at_ms == at_ms:
                line.finish(run.id, RunState.FAILED if (run.job, text) == ("up", "02-27") else RunState.SUCCESS)
        line.settle()
    line.ends = RunState.SUCCESS
    line.end_runs()
    line.until("03-03 12:00")
    (waiting,) = line.driver.table.rows.runs.values()
    assert (waiting.job, waiting.scheduled_at_ms) == ("j", milliseconds(at("02-27 02:00")))
    assert line.given() == ["02-26 02:00", "02-27 02:00", "02-28 02:00", "03-01 02:00", "03-02 02:00", "03-03 02:00"]


def test_what_a_replay_or_another_scheduler_runs_is_passed_over() -> None:
    line = daily(start_date="2026-02-27", catch_up=True)
    ticks = [milliseconds(at(text)) for text in ("02-28 02:00", "03-01 02:00")]
    line.driver.submit(run_id="again", origin=Origin.REPLAY, scheduled_at_ms=ticks[0])
    line.say(c.ImportRun(line.driver.now_ms, "ext", "p", "n", "j", ticks[1], RunState.SUCCESS, "me", "a1"))
    line.until("03-02 12:00")
    assert line.given() == DAYS[:1]
    reasons = [(first, reason) for first, _last, _count, reason in line.missed()]
    assert reasons == [("02-28 02:00", MissedReason.REPLAYED), ("03-01 02:00", MissedReason.IMPORTED)]


def test_after_a_restore_ticks_in_between_may_have_run() -> None:
    line = daily(catch_up=True)
    line.sleep("03-03 12:00")
    line.say(c.NextGeneration(line.driver.now_ms))
    line.driver.up("a2", 8)
    line.until("03-04 12:00")
    assert (line.given(), line.missed()) == (DAYS[2:], [(*DAYS[:2], 2, MissedReason.RESTORED)])


def test_the_ticks_of_a_pause_may_have_run_too() -> None:
    line = daily(catch_up=True)
    line.say(c.NextGeneration(line.driver.now_ms, paused=True))
    line.driver.up("a2", 8)
    line.sleep("03-03 12:00")
    line.say(c.ResumeCluster(line.driver.now_ms, assume_stopped=True, by=By("me", "a2")))
    line.until("03-04 12:00")
    assert (line.given(), line.missed()) == (DAYS[2:], [(*DAYS[:2], 2, MissedReason.RESTORED)])


def test_jobs_of_a_release_without_schedules_wait_to_be_taken_over() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-02-01")
    job = line.driver.table.rows.jobs["p"]["j"]
    line.say(c.PutJobs(line.driver.now_ms, "p", {"old": job, "edited": job, "gone": job}))
    line.terms |= dict.fromkeys(("old", "edited", "gone"), line.terms["j"])
    line.apply("edited", "0 2 * * *", catch_up=True, start_date="2026-02-01")
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "gone"))
    line.apply("gone", "0 2 * * *", catch_up=True, start_date="2026-02-01")
    line.apply("new", "0 2 * * *", external=True, catch_up=True, start_date="2026-02-01")
    others = ("old", "edited", "gone", "new")
    line.until("03-02 12:00")
    assert [line.given(name) for name in others] == [[]] * 4
    assert line.row("edited").off is not None
    assert {line.row(name).off.reason for name in others[1:]} == {OffReason.NOT_TAKEN_OVER}  # type: ignore[union-attr]
    for name in others:
        assert line.enable(name).ok
    line.until("03-03 12:00")
    assert [line.given(name) for name in others] == [DAYS[1:2]] * 4


@pytest.mark.parametrize("how", ["cancel", "time-out", "lost agent", "mark", "failure"])
def test_however_a_run_ends_the_next_tick_follows(how: str) -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.limits["j"] = (1, Overlap.QUEUE)
    line.apply("j", "0 2 * * *", at_once=1)
    line.until("03-02 02:01")
    (run_id,) = line.driver.table.rows.runs
    line.driver.plan()
    line.driver.start("bq2bq", run_id)
    if how == "cancel":
        line.driver.cancel(run_id)
        line.driver.end("bq2bq", Reason.CANCELLED, run_id)
    elif how == "time-out":
        line.until("03-03 01:00")
        line.driver.pass_time(2 * HOUR_MS)
        line.driver.end("bq2bq", Reason.TIMEOUT, run_id)
    elif how == "lost agent":
        line.driver.lose("a1")
        line.driver.up("a2", 8)
        line.driver.go("bq2bq", None, run_id)
    elif how == "mark":
        line.finish(run_id, RunState.FAILED)
        line.driver.end("bq2bq", Reason.MARKED, run_id)
    else:
        line.driver.end("bq2bq", Reason.EXIT_CODE, run_id)
    assert run_id not in line.driver.table.rows.runs
    line.until("03-03 03:30")
    assert line.given() == DAYS[:2]
    assert [run.begun for run in line.driver.table.rows.runs.values()] == [True]


def test_a_schedule_with_an_obstacle_waits_for_the_apply_that_removes_it() -> None:
    line = daily(obstacle="a parameter has no default")
    line.until("03-03 12:00")
    assert line.given() == []
    line.apply("j", "0 2 * * *")
    line.until("03-04 12:00")
    assert (line.given(), line.missed()) == (DAYS[2:], [(*DAYS[:2], 2, MissedReason.DISABLED)])


def test_runs_are_prepared_before_they_are_due() -> None:
    line = daily()
    line.until("03-02 01:45")
    assert line.prepared == []
    line.until("03-02 01:55")
    assert line.prepared == [("p", "j")]


def test_a_deleted_job_continues_as_after_being_enabled_and_a_renamed_one_where_it_was() -> None:
    line = daily()
    line.apply("old", "0 2 * * *", catch_up=True)
    line.until("03-02 12:00")
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "j"))
    row = line.driver.table.rows.jobs["p"]["old"]
    line.sleep("03-03 12:00")
    renamed = c.RenameJob(line.driver.now_ms, "p", "old", "new", row, JobResources(), line.terms["old"])
    assert line.say(renamed).ok
    assert line.say(renamed).code == "unknown_job"
    line.apply("j", "0 2 * * *")
    line.until("03-04 12:00")
    assert line.given() == [DAYS[0], DAYS[2]]
    assert line.given("new") == DAYS


def test_edits_of_a_schedule_that_is_behind_have_a_limit() -> None:
    line = daily(catch_up=True)
    for minute in range(STRETCHES_MAX):
        line.sleep(f"03-{minute + 2:02} 12:00")
        assert line.apply("j", f"{minute + 1} 2 * * *", catch_up=True).ok
    assert line.apply("j", "30 2 * * *", catch_up=True).code == "schedule_behind"
    line.disable("j")
    assert line.apply("j", "30 2 * * *", catch_up=True).ok
    line.enable("j")
    line.until(f"03-{STRETCHES_MAX + 3:02} 12:00")
    assert len(line.given()) == STRETCHES_MAX + 2


def followed(**terms: object) -> Timeline:
    """A daily job, and one that runs after it."""
    line = daily()
    line.apply("next", "", after="p/j", **terms)
    return line


def test_a_job_runs_after_each_successful_tick_of_another_and_only_then() -> None:
    line = followed()
    line.ends = RunState.FAILED
    line.until("03-02 12:00")
    assert (line.given(), line.given("next")) == (DAYS[:1], [])
    line.ends = RunState.SUCCESS
    line.until("03-03 12:00")
    assert line.given("next") == DAYS[1:2]
    line.say(c.ImportRun(line.driver.now_ms, "ext", "p", "n", "j", milliseconds(at(DAYS[0])), RunState.SUCCESS, "", ""))
    line.settle()
    assert line.given("next") == DAYS[:2], "a report of the failed tick counts too, although it is older"
    line.driver.submit(run_id="manual", scheduled_at_ms=milliseconds(at(DAYS[2])))
    line.finish("manual")
    line.settle()
    assert line.given("next") == DAYS[:2], "a manual run is no tick"


def test_a_followers_earlier_tick_does_not_wait_behind_later_ones() -> None:
    line = followed()
    line.awaits["next"], line.ends = "absent", None
    line.until("03-04 12:00")
    first, *later = list(line.driver.table.rows.runs)
    for run_id in later:
        line.finish(run_id)
    line.settle()
    assert line.given("next") == DAYS[1:2]
    line.finish(first)
    line.settle()
    assert line.given("next") == DAYS[:2]


def test_a_tick_that_succeeds_again_runs_nothing_again() -> None:
    line = followed()
    line.until("03-02 12:00")
    line.driver.submit(run_id="again", origin=Origin.REPLAY, scheduled_at_ms=milliseconds(at(DAYS[0])))
    line.end_runs()
    line.until("03-02 13:00")
    assert line.given("next") == DAYS[:1]


def test_a_tick_from_before_a_follower_was_applied_is_scheduled_once_after_its_run_is_forgotten_p2() -> None:
    line = followed()
    tick_ms = milliseconds(at("02-28 02:00"))
    line.driver.submit(run_id="first", origin=Origin.REPLAY, scheduled_at_ms=tick_ms)
    line.end_runs()
    line.until("03-01 13:00")
    assert line.say(c.SetLimits(line.driver.now_ms, Limits(finished_keep_ms=1))).ok
    assert line.given("next") == ["02-28 02:00"]
    line.driver.pass_time(2)
    line.driver.submit(run_id="repair", job="next", origin=Origin.REPLAY, scheduled_at_ms=tick_ms)
    line.finish("repair", RunState.FAILED)
    assert line.say(c.ImportRun(line.driver.now_ms, "ext", "p", "n", "j", tick_ms, RunState.SUCCESS, "me", "a1")).ok
    assert (line.given("next"), line.row("next").pending) == ([], ())


def test_a_replay_that_has_the_job_too_runs_it_itself() -> None:
    line = followed()
    line.until("03-02 12:00")
    tick_ms = milliseconds(at(DAYS[0]))
    jobs = tuple(replace(job_of(1, job=job), stretches=((tick_ms, tick_ms),)) for job in ("j", "next"))
    plan = ReplayPlan(jobs, reverse=False, parallel=1, stop_on_failure=False, reprocess=Reprocess.COMPLETED)
    line.driver.table.rows.ticks.clear()  # as if the job had not followed before
    line.driver.table.put_record("p/next", TickRecord())
    assert line.say(c.CreateReplay(line.driver.now_ms, "R", plan, "me", "a1", "", "", HOUR_MS)).ok
    line.driver.submit(run_id="again", origin=Origin.REPLAY, scheduled_at_ms=tick_ms)
    line.finish("again")
    assert line.row("next").pending == ()
    assert line.say(c.CancelReplay(line.driver.now_ms, "R", "me", "a1")).ok
    line.say(c.ImportRun(line.driver.now_ms, "ext", "p", "n", "j", tick_ms, RunState.SUCCESS, "me", "a1"))
    assert line.row("next").pending == (tick_ms,)


def test_a_job_that_runs_after_another_knows_its_latest_tick() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.plans = (task("load"), hook("publish", InstanceKind.POST, ("load",), latest_only=True))
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-02-26")
    line.apply("next", "", after="p/j")  # after all these ticks
    line.settle()
    while runs := list(line.driver.table.rows.runs.values()):
        for run in runs:
            name = next(instance.plan.name for instance in run.instances if not instance.final)
            line.driver.mark(name, InstanceState.SUCCESS, run.id)
        line.settle()
    runs_after = [ended.run for ended in line.driver.finished if ended.run.job == "next"]
    found = {run.scheduled_at_ms: run.instances[1].state for run in runs_after}
    assert len(found) == 3
    assert found[max(found)] is InstanceState.SUCCESS
    status = TickFinder().status(line.driver.table.rows, "p", "next", line.driver.now_ms)
    assert status is not None
    assert status.last_ms == max(found)


def test_a_tick_that_another_job_has_failed_is_overdue_in_the_job_that_runs_after_it() -> None:
    line = followed(deadlines=("1h",))
    line.ends = RunState.FAILED
    line.until("03-02 02:30")
    now_ms = line.driver.now_ms
    assert first_overdue(line.driver.table, "p/next", now_ms) is None
    tick_ms = milliseconds(at(DAYS[0]))
    assert next_look_ms(line.driver.table, "p/next", now_ms) == tick_ms + HOUR_MS
    line.until("03-02 03:30")
    assert first_overdue(line.driver.table, "p/next", line.driver.now_ms) == (tick_ms + HOUR_MS, tick_ms)


def test_a_tick_that_a_followed_job_never_had_is_not_overdue() -> None:
    line = followed(deadlines=("3h",))
    line.until("03-02 04:00")
    line.apply("j", "0 3 * * *")
    line.until("03-02 07:00")
    assert first_overdue(line.driver.table, "p/next", line.driver.now_ms) is None


@pytest.mark.parametrize("catch_up", [False, True])
def test_what_succeeds_while_the_job_that_follows_is_disabled(catch_up: bool) -> None:
    line = followed(catch_up=catch_up)
    line.disable("next")
    line.until("03-03 12:00")
    assert line.given("next") == []
    line.enable("next")
    line.until("03-04 12:00")
    assert line.given("next") == (DAYS if catch_up else DAYS[2:])
    assert line.missed("next") == ([] if catch_up else [(*DAYS[:2], 2, MissedReason.DISABLED)])


def test_a_job_that_another_scheduler_runs_follows_nothing_and_a_deleted_one_neither() -> None:
    line = daily()
    line.apply("external", "", after="p/j", external=True)
    line.apply("gone", "", after="p/j")
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "gone"))
    line.until("03-02 12:00")
    assert line.enable("external").ok
    line.apply("gone", "")
    line.until("03-02 13:00")
    assert (line.given("external"), line.given("gone")) == ([], [])
    line.until("03-03 13:00")
    assert (line.given("external"), line.given("gone")) == (DAYS[1:2], [])


def test_ticks_that_wait_for_their_runs_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(followers, "PENDING_MAX", 1)
    line = followed(catch_up=True)
    line.disable("next")
    line.until("03-03 12:00")
    line.enable("next")
    line.until("03-03 13:00")
    assert line.given("next") == DAYS[:1]
    assert line.missed("next") == [(DAYS[1], DAYS[1], 1, MissedReason.OUTAGE)]
    line.driver.table = Table.load([line.driver.table.dump()])
    assert line.driver.table.schedule_changes.followers == {"p/j": {"p/next"}}


def test_several_intervals_and_days_without_ticks() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 2 * * *; 0 14 * * MON; 0 2 * * TUE except 2026-03-04")
    line.until("03-05 12:00")
    assert line.given() == ["03-02 02:00", "03-02 14:00", "03-03 02:00", "03-05 02:00"]


def test_a_schedule_stops_after_so_many_failures_in_a_row() -> None:
    line = daily(disable_after=2)
    line.ends = RunState.FAILED
    line.until("03-02 12:00")
    line.ends = RunState.SUCCESS
    line.until("03-03 12:00")
    line.ends = RunState.FAILED
    line.until("03-09 12:00")
    off = line.row().off
    assert off is not None
    assert (off.reason, line.given()[-1]) == (OffReason.FAILURES, "03-05 02:00")
    line.apply("other", "0 2 * * *")
    line.ends = RunState.SUCCESS
    line.enable("j")
    line.until("03-10 12:00")
    assert (line.row().failures, line.given()[-1]) == (0, "03-10 02:00")


def test_what_is_for_the_latest_tick_only_is_skipped_in_others() -> None:
    line = Timeline(at("03-01 12:00"), ends=None)
    line.plans = (task("load"), hook("publish", InstanceKind.POST, ("load",), latest_only=True))
    line.apply("j", "0 2 * * *", catch_up=True, start_date="2026-02-26")
    line.settle()
    while runs := list(line.driver.table.rows.runs.values()):
        for run in runs:
            line.driver.mark("load", InstanceState.SUCCESS, run.id)
        line.end_runs()
        line.settle()
        for run in list(line.driver.table.rows.runs.values()):
            if run.instances[0].final:
                line.driver.mark("publish", InstanceState.SUCCESS, run.id)
    found = {run.run.scheduled_at_ms: run.run.instances[1].state for run in line.driver.finished}
    states = [found[at_ms] for at_ms in sorted(found)]
    assert states == [InstanceState.SKIPPED, InstanceState.SKIPPED, InstanceState.SUCCESS]


def test_a_former_follower_that_cannot_catch_up_is_not_forgotten_when_its_own_tick_is_due() -> None:
    line = daily()
    line.apply("next", "", after="p/j", catch_up=True)
    line.disable("next")
    line.until("03-03 12:00")
    with mock.patch.object(scheduler, "_can_begin", return_value=False):
        line.apply("next", "0 18 * * *", catch_up=True, start_date="2026-03-01")
        line.enable("next")
        line.until("03-04 12:00")
    line.until("03-04 19:00")
    assert sorted(line.given("next")) == [*DAYS[:2], "03-03 18:00", "03-04 18:00"]


def test_a_former_follower_runs_its_pending_ticks_before_those_of_its_timetable() -> None:
    line = daily()
    line.apply("next", "", after="p/j", catch_up=True)
    line.disable("next")
    line.until("03-03 12:00")
    line.apply("next", "0 18 * * *", catch_up=True, start_date="2026-03-01")
    line.until("03-04 19:00")
    line.enable("next")
    line.until("03-04 20:00")
    rows = line.driver.table.rows
    ticks = [run.scheduled_at_ms for run in (*rows.finished.values(), *rows.runs.values()) if run.job == "next"]
    assert (len(ticks), ticks) == (4, sorted(ticks))
