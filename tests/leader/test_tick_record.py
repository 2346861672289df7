"""The tick record (docs/design/ticks.md), written by the real scheduler in a time of its own (P13)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.leader.schedules.timelines import previous_ms, timeline_of
from agent.runtable import commands as c
from agent.runtable.apply import Applied
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.gate_rows import GateKind, GatePlan, OnFailure, TriggerRule, WhenDisabled
from agent.runtable.rows.model import (
    FinishedRow,
    InstanceKind,
    Limits,
    OnAgentLost,
    Origin,
    Overlap,
    Past,
    Reason,
    RunState,
)
from agent.runtable.rows.replay_rows import ReplayPlan
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import past
from agent.runtable.table import Table
from agent.runtable.ticks import record_limits, schedule_ticks, spared_runs, tick_record
from agent.runtable.ticks.awaited_ticks import awaited_tick_states
from agent.runtable.ticks.tick_results import state_of_row
from agent.runtable.views.explain_gates import explain_gates
from agent.service.schedules.recorded_ticks import MEANING, newest_ranges
from agent.util.timestamps import milliseconds, moment
from tests.leader.scheduling import Timeline, at
from tests.runtable.builders import HOUR_MS, hook, mentions, task
from tests.runtable.replaying import job_of

SUCCESS, FAILED = RunState.SUCCESS, RunState.FAILED


def day(number: int, hour: int = 2) -> int:
    return milliseconds(at(f"03-{number:02} {hour:02}:00"))


def daily(**terms: object) -> Timeline:
    """The job `j`, due at 02:00 from 2 March on."""
    line = Timeline(at("03-01 12:00"))
    assert line.apply("j", "0 2 * * *", start_date="2026-03-01", **terms).ok
    return line


def days(line: Timeline, *ends: RunState | None) -> None:
    """Let a day pass for each result."""
    for line.ends in ends:
        line.until(f"03-{line.now.day + 1:02} 12:00")


def shown(line: Timeline, job: str = "j") -> list[tuple[str, int, str]]:
    """The record as users see it, oldest first: the first tick of each range, their number and their state."""
    ranges, _more = newest_ranges(line.driver.table, "p", job, -1, line.driver.now_ms, 1000)
    return [(f"{moment(each.first_ms):%m-%d %H}", each.count, each.state) for each in reversed(ranges)]


def gate(*ticks: int, job: str = "j", **fields: object) -> GatePlan:
    """A gate of a scheduled run."""
    return replace(GatePlan(GateKind.TICKS, "p", job, ticks_ms=ticks, disabled=WhenDisabled.MET), **fields)


def waits(line: Timeline, plan: GatePlan, run_id: str = "w") -> None:
    assert line.driver.submit(run_id=run_id, job="other", gates=(plan,)).ok


def run_of(line: Timeline, tick_ms: int, job: str = "j") -> str:
    return line.driver.table.rows.ticks[f"p/{job}/{tick_ms}/schedule"]


def report(line: Timeline, tick_ms: int, state: RunState = SUCCESS, job: str = "j") -> None:
    driver = line.driver
    before_ms = previous_ms(driver.table, "p", job, tick_ms)
    command = c.ImportRun(driver.now_ms, f"x{driver.index}", "p", "n", job, tick_ms, state, "me", "a1", "", before_ms)
    assert line.say(command).ok


def retry(line: Timeline, run_id: str) -> Applied:
    ended = next(one for one in reversed(line.driver.finished) if one.run.id == run_id)
    row = line.driver.table.rows.finished.get(run_id)
    names = tuple(instance.plan.name for instance in ended.run.instances)
    index = row.index if row is not None else 0
    return line.say(c.ClearRun(line.driver.now_ms, run_id, names, ended.record, index, "me", "a1", "retry"))


def rename(line: Timeline, job: str, name: str) -> str:
    row, terms = line.driver.table.rows.jobs["p"][job], line.row(job).terms
    line.terms[name] = terms
    return line.say(c.RenameJob(line.driver.now_ms, "p", job, name, row, JobResources(), terms)).code


@pytest.fixture(autouse=True)
def _spare_none(monkeypatch: pytest.MonkeyPatch) -> None:
    """The record must do without the runs that the table would spare."""
    monkeypatch.setattr(spared_runs, "SPARED_MAX", 0)


def forget_runs(line: Timeline) -> None:
    """Let the table keep only its newest finished run, which is of another job."""
    assert line.say(c.SetLimits(line.driver.now_ms, Limits(finished_max=1))).ok
    run_id = f"other{line.driver.index}"
    line.driver.submit(run_id=run_id, job="other")
    line.finish(run_id)


# -- results -----------------------------------------------------------------------------------------------------------


def test_every_state_has_a_meaning() -> None:
    assert MEANING.keys() >= set(TickState) - {TickState.STALE, TickState.DISMISSED}


def test_a_record_grows_with_exceptions_and_not_with_ticks() -> None:
    line = daily()
    days(line, SUCCESS, SUCCESS, SUCCESS, FAILED, FAILED, SUCCESS)
    assert shown(line) == [("03-02 02", 3, "success"), ("03-05 02", 2, "failed"), ("03-07 02", 1, "success")]
    assert retry(line, run_of(line, day(5))).ok
    assert shown(line)[1:3] == [("03-05 02", 1, "running"), ("03-06 02", 1, "failed")]
    line.end_runs()
    report(line, day(6))
    assert shown(line) == [("03-02 02", 6, "success")]
    assert len(line.driver.table.rows.records["p/j"].states.ends) == 2
    assert Table.load([line.driver.table.dump()]).rows == line.driver.table.rows


def test_results_count_when_their_runs_are_forgotten() -> None:
    line = daily(depends_on_past=True)
    days(line, SUCCESS, SUCCESS, FAILED)
    forget_runs(line)
    waits(line, gate(day(2), day(3)), "met")
    waits(line, gate(day(3), day(4), on_failure=OnFailure.FAIL), "failed")
    assert line.driver.run("met").begun
    assert line.driver.table.rows.finished["failed"].state is RunState.UPSTREAM_FAILED
    days(line, SUCCESS)
    later = line.driver.run(run_of(line, day(5)))
    (why,) = explain_gates(line.driver.table, later)
    assert later.behind
    assert [(each.scheduled_at_ms, each.state, each.run_id) for each in why.awaited] == [(day(4), "failed", "")]
    assert mentions(why.why, "2026-03-04T02:00:00Z", "failed")
    report(line, day(4))
    assert later.begun


def test_a_tick_that_a_forgotten_run_has_done_gets_no_second_one() -> None:
    line = daily(catch_up=True)
    line.disable("j")
    days(line, SUCCESS, SUCCESS)
    report(line, day(2))
    forget_runs(line)
    line.enable("j")
    line.settle()
    assert [one.run.scheduled_at_ms for one in line.driver.finished if one.run.origin is Origin.SCHEDULE] == [day(3)]


def test_missed_ticks_have_their_reason_unless_they_got_a_run_otherwise() -> None:
    line = daily()
    line.sleep("03-04 12:00")
    line.settle()
    line.disable("j")
    days(line, SUCCESS, SUCCESS, SUCCESS)
    assert shown(line)[-1] == ("03-05 02", 3, "disabled")
    report(line, day(6), FAILED)
    line.enable("j")
    line.settle()
    assert [state for _first, _count, state in shown(line)] == [
        *("outage", "success"),
        *("disabled", "failed_elsewhere", "disabled"),
    ]
    assert awaited_tick_states(line.driver.table, gate(day(2), day(5))) == ["failed"]


def test_ticks_of_a_schedule_that_disabled_itself_are_still_needed_when_it_is_enabled() -> None:
    line = daily(disable_after=1)
    days(line, FAILED, FAILED)
    before = shown(line)
    line.enable("j")
    line.settle()
    assert shown(line) == before == [("03-02 02", 1, "failed"), ("03-03 02", 1, "failures")]
    assert awaited_tick_states(line.driver.table, gate(day(3))) == ["failed"]


def test_a_report_does_not_hide_an_unfinished_run_and_a_future_one_covers_no_other_tick() -> None:
    line = daily()
    days(line, None)
    report(line, day(2))
    report(line, day(4))
    assert shown(line) == [("03-02 02", 1, "running")]
    line.finish(run_of(line, day(2)), FAILED)
    line.apply("j", "0 20 * * *", start_date="2026-03-01")
    days(line, FAILED, FAILED)
    assert shown(line) == [("03-02 02", 3, "failed"), ("03-04 02", 1, "success")]


def test_the_result_of_a_tick_is_not_that_of_a_run_at_another_time_of_its_span_p13() -> None:
    line = daily()
    days(line, SUCCESS, None)
    report(line, day(2, 20), FAILED)
    waits(line, gate(day(2, 20)))
    line.finish(run_of(line, day(3)))
    assert not line.driver.run("w").begun
    assert [state for _first, _count, state in shown(line)] == ["success", "failed_elsewhere", "success"]


def test_a_run_at_a_time_between_two_ticks_does_not_keep_the_later_one_waiting() -> None:
    line = daily(depends_on_past=True)
    days(line, FAILED)
    report(line, day(2, 5))
    days(line, None)
    report(line, day(2))
    assert line.driver.run(run_of(line, day(3))).begun


def test_a_result_says_what_a_repair_must_know() -> None:
    line = daily()
    line.plans = (task(on_agent_lost=OnAgentLost.FAIL), hook("post", InstanceKind.POST, ("bq2bq",)))
    days(line, None)
    line.driver.go("bq2bq", run_id=run_of(line, day(2)))
    line.driver.go("post", Reason.EXIT_CODE, run_of(line, day(2)), exit_code=1)
    days(line, None)
    line.driver.go("bq2bq", Reason.AGENT_LOST, run_of(line, day(3)))
    line.limits["j"] = (1, Overlap.SKIP)
    days(line, None, None)
    line.limits["j"] = (1, Overlap.CANCEL_PREVIOUS)
    days(line, None)
    states = ["failed_after_task", "lost", "overlap_cancelled", "overlap_skipped", "running"]
    assert [state for _first, _count, state in shown(line)] == states


def test_a_task_that_has_done_its_work_still_counts_when_a_gate_ends_the_retry_of_its_run() -> None:
    row = FinishedRow("p", "j", day(2), Origin.SCHEDULE, RunState.UPSTREAM_FAILED, 1, day(3), past=Past.DONE)
    assert state_of_row(row) is TickState.FAILED_AFTER_TASK


def test_later_ticks_do_not_pass_over_one_whose_retry_was_displaced() -> None:
    line = daily()
    line.limits["j"] = (1, Overlap.CANCEL_PREVIOUS)
    days(line, FAILED)
    assert retry(line, run_of(line, day(2))).ok
    days(line, None)
    assert shown(line)[0] == ("03-02 02", 1, "cancelled")


# -- limits ------------------------------------------------------------------------------------------------------------


def keep_ranges(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    monkeypatch.setattr(record_limits, "RANGES_MAX", count)
    monkeypatch.setattr(record_limits, "TRIMMED_ABOVE", count)


def test_beyond_the_limit_old_ticks_are_forgotten_and_never_count_as_a_success_p12(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    keep_ranges(monkeypatch, 2)
    line = daily()
    days(line, SUCCESS, SUCCESS, SUCCESS, FAILED)
    report(line, day(3), RunState.SKIPPED)
    assert shown(line) == [("03-02 02", 2, "forgotten"), ("03-04 02", 1, "success"), ("03-05 02", 1, "failed")]
    assert awaited_tick_states(line.driver.table, gate(day(2))) == ["success"]  # the table still has its run
    forget_runs(line)
    waits(line, gate(day(2)))
    waits(line, gate(day(2), day(3), day(4), disabled=None), "many")
    for run_id in ("w", "many"):
        (why,) = explain_gates(line.driver.table, line.driver.run(run_id))
        assert (why.state, why.awaited[0].state) == ("waiting", "forgotten")
        assert mentions(why.why, "no known result", "replay")
    report(line, day(2))
    assert line.driver.run("w").begun


def test_a_forgotten_past_holds_a_run_up_until_it_has_a_result_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tick_record, "PERIODS_MAX", 1)
    line = daily(depends_on_past=True)
    days(line, SUCCESS)
    for hour in (3, 4):
        line.apply("j", f"0 {hour} * * *", depends_on_past=True)
        line.sleep(f"03-02 {hour + 10}:00")
    forget_runs(line)
    days(line, SUCCESS)
    later = line.driver.run(run_of(line, day(3, 4)))
    assert len(line.driver.table.rows.records["p/j"].periods) == 1
    assert mentions(explain_gates(line.driver.table, later)[0].why, "no known result")
    report(line, day(2, 3))
    assert later.begun


def test_a_forgotten_past_counts_by_its_run_while_the_table_knows_that(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_ranges(monkeypatch, 1)
    line = daily(depends_on_past=True)
    days(line, SUCCESS, SUCCESS, SUCCESS, SUCCESS)
    report(line, day(4), RunState.SKIPPED)
    table = line.driver.table
    assert table.rows.records["p/j"].states.at(day(3)) is TickState.FORGOTTEN
    before = past.tick_before(table, "p", "j", day(4), day(3))
    assert before is not None
    assert (before.tick_ms, before.state) == (day(3), TickState.SUCCESS)


def test_a_forgotten_failure_is_missing_until_it_has_a_new_result(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_ranges(monkeypatch, 1)
    monkeypatch.setattr(record_limits, "OLDER_MAX", 1)
    line = daily()
    days(line, FAILED, SUCCESS)
    assert shown(line)[0] == ("03-02 02", 1, "forgotten")
    assert line.driver.table.rows.records["p/j"].forgotten_missing.covers(day(2))
    report(line, day(2))
    assert line.driver.table.rows.records["p/j"].forgotten_missing.is_empty


# -- timetables --------------------------------------------------------------------------------------------------------


def test_past_ticks_are_those_of_the_timetable_of_their_time() -> None:
    line = daily()
    days(line, SUCCESS)
    line.apply("j", "0 2 * * *", start_date="2026-03-01", catch_up=True)  # the same ticks
    line.apply("j", "0 1,13 * * *", start_date="2026-03-01")
    line.disable("j")
    line.sleep("03-03 12:00")
    line.apply("j", "0 20 * * *", start_date="2026-03-01")
    line.enable("j")
    days(line, SUCCESS)
    ticks = [day(2), day(2, 13), day(3, 1), day(3, 20)]
    assert list(timeline_of(line.driver.table, "p", "j").within(0, line.driver.now_ms)) == ticks
    assert shown(line) == [("03-02 02", 1, "success"), ("03-02 13", 2, "disabled"), ("03-03 20", 1, "success")]


def test_ticks_that_an_earlier_start_date_adds_are_missed() -> None:
    line = daily(catch_up=True)
    days(line, SUCCESS)
    line.apply("j", "0 2 * * *", start_date="2026-02-28", catch_up=True)
    line.settle()
    assert awaited_tick_states(line.driver.table, gate(day(1), day(2))) == ["failed", "success"]


def test_the_first_tick_gives_its_result_to_none_that_an_earlier_start_date_adds_p13() -> None:
    line = Timeline(at("03-01 12:00"))
    line.apply("j", "0 5 1 * *", start_date="2026-03-01")
    line.apply("j", "0 2 * * *", start_date="2026-03-01")
    days(line, SUCCESS)
    line.apply("j", "0 2 * * *", start_date="2026-02-01")
    assert shown(line) == [("03-01 05", 1, "earlier"), ("03-02 02", 1, "success")]


@pytest.mark.parametrize("returns", [False, True])
def test_a_follower_gives_no_result_to_ticks_that_an_earlier_start_date_above_it_adds_p13(*, returns: bool) -> None:
    line = daily()
    days(line, SUCCESS)
    line.apply("a", "0 5 * * *", start_date="2026-03-09" if returns else "2026-03-05")
    line.apply("j", "", after="p/a")
    days(line, SUCCESS, SUCCESS, SUCCESS)
    if returns:
        line.apply("j", "0 2 * * *", start_date="2026-03-01")
    days(line, SUCCESS)
    successes = [each for each in shown(line) if each[2] == "success"]
    assert sum(count for _first, count, _state in successes) == 2
    line.apply("a", "0 5 * * *", start_date="2026-03-01")
    assert [(count, state == "success") for _first, count, state in shown(line)] == [(1, True), (3, False), (1, True)]


def test_a_gate_with_a_skipped_tick_is_decided_as_soon_as_its_failed_one_runs_again() -> None:
    line = daily()
    days(line, FAILED)
    report(line, day(1), RunState.SKIPPED)
    waits(line, gate(day(1), day(2)))
    assert "w" in line.driver.table.rows.runs
    assert line.driver.submit(run_id="again", job="j", origin=Origin.REPLAY, scheduled_at_ms=day(2)).ok
    assert line.driver.table.rows.finished["w"].state is RunState.SKIPPED


def test_a_tick_of_an_earlier_period_is_not_shown_as_disabled_with_the_present_one() -> None:
    line = daily(catch_up=True)
    days(line, SUCCESS)
    line.apply("j", "0 2 * * *", start_date="2026-02-28", catch_up=True)
    line.settle()
    line.disable("j")
    days(line, None)
    assert [state for _first, _count, state in shown(line)] == ["none", "success", "disabled"]


def test_a_schedule_that_begins_after_runs_of_its_job_is_filled_with_them() -> None:
    line = daily()
    report(line, day(1), FAILED, "k")
    line.apply("k", "0 2 * * *", external=True)
    records = line.driver.table.rows.records
    assert (records["p/j"].filled, records["p/k"].filled) == (True, False)
    assert shown(line, "k")[-1][2] == "elsewhere"


# -- after -------------------------------------------------------------------------------------------------------------


def followed(**terms: object) -> Timeline:
    """`j`, the job `k` after it, and `l` after that."""
    line = daily()
    line.apply("k", "", after="p/j", **terms)
    line.apply("l", "", after="p/k")
    return line


def test_a_tick_without_a_run_takes_the_result_of_the_tick_that_it_follows() -> None:
    line = followed()
    days(line, FAILED, None)
    waits(line, gate(day(2), job="l", on_failure=OnFailure.FAIL), "fails")
    waits(line, gate(day(3), job="l", rule=TriggerRule.NONE_FAILED), "goes")
    assert line.driver.table.rows.finished["fails"].state is RunState.UPSTREAM_FAILED
    assert shown(line, "l") == [("03-02 02", 1, "followed_failed"), ("03-03 02", 1, "following")]
    line.driver.cancel(run_of(line, day(3)))
    assert not line.driver.run("goes").begun
    report(line, day(3), RunState.SKIPPED)
    assert line.driver.run("goes").begun
    report(line, day(2))
    assert (shown(line, "k")[0][2], shown(line, "l")[0][2]) == ("due", "following")
    line.ends = SUCCESS
    line.settle()
    assert shown(line, "l") == [("03-02 02", 1, "success"), ("03-03 02", 1, "followed_skipped")]
    forget_runs(line)
    report(line, day(2))
    assert line.row("k").pending == ()


def test_dependents_of_a_follower_do_not_wait_for_a_disabled_job_before_it() -> None:
    line = followed()
    line.sleep("03-02 12:00")
    waits(line, gate(day(2), job="l"))
    assert not line.driver.run("w").begun
    line.disable("j")
    assert line.driver.run("w").begun
    line.enable("j")
    line.settle()
    assert shown(line, "l") == [("03-02 02", 1, "disabled")]


def test_a_follower_that_depends_on_its_past_runs_its_days_in_order() -> None:
    line = followed(depends_on_past=True)
    days(line, None, None, None, None)
    for number in (2, 5, 4):
        line.finish(run_of(line, day(number)))
    line.settle()
    line.finish(run_of(line, day(2), "k"))
    line.settle()
    later = line.driver.run(run_of(line, day(4), "k"))
    assert mentions(explain_gates(line.driver.table, later)[0].why, "2026-03-03T02:00:00Z")
    line.finish(run_of(line, day(3)), FAILED)
    assert later.behind
    report(line, day(3))
    for _ in range(3):
        days(line, SUCCESS)
    order = [one.run.scheduled_at_ms for one in line.driver.finished if one.run.job == "k"]
    assert order == [day(number) for number in range(2, 9)]


def test_a_new_follower_waits_for_a_tick_that_is_under_way() -> None:
    line = daily()
    days(line, SUCCESS, None)
    line.apply("k", "", after="p/j", catch_up=True, start_date="2026-03-01")
    assert awaited_tick_states(line.driver.table, gate(day(2), day(3), job="k")) == ["missing"]
    line.ends = SUCCESS
    line.end_runs()
    line.settle()
    assert shown(line, "k") == [("03-02 02", 1, "earlier"), ("03-03 02", 1, "success")]


def test_a_job_that_leaves_or_joins_another_has_each_tick_once() -> None:
    line = followed()
    line.apply("own", "0 5 * * *", start_date="2026-03-01")
    days(line, None)
    line.apply("k", "0 5 * * *")
    line.apply("own", "", after="p/j")
    line.ends = SUCCESS
    line.end_runs()
    days(line, SUCCESS)
    assert shown(line, "k") == [("03-02 02", 1, "outage"), ("03-03 05", 1, "success")]
    assert line.given("own") == ["03-02 05:00", "03-03 02:00"]
    assert shown(line, "own") == [("03-02 05", 2, "success")]


def test_a_followed_job_that_gets_its_schedule_later_adds_no_successful_tick_p13() -> None:
    line = daily()
    days(line, SUCCESS)
    line.apply("j", "", after="p/late")
    days(line, SUCCESS)
    line.apply("j", "0 2 * * *", start_date="2026-03-01")
    days(line, SUCCESS)
    line.apply("late", "0 5 * * *", start_date="2026-03-01")
    assert [each for each in shown(line) if each[2] == "success"] == [
        (f"03-0{number} 02", 1, "success") for number in (2, 4)
    ]


def test_ticks_of_a_follower_that_is_disabled_or_deleted_are_missed() -> None:
    line = followed()
    line.disable("k")
    days(line, SUCCESS)
    assert awaited_tick_states(line.driver.table, gate(day(2), job="k")) == []
    line.enable("k")
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "k"))
    days(line, SUCCESS)
    assert shown(line, "k") == shown(line, "l") == [("03-02 02", 2, "disabled")]


def test_a_tick_that_a_cancelled_replay_was_to_run_is_missed() -> None:
    line = followed()
    days(line, FAILED, FAILED, SUCCESS)
    jobs = tuple(replace(job_of(1, job=job), stretches=((day(3), day(3)),)) for job in ("j", "k"))
    assert line.say(c.CreateReplay(line.driver.now_ms, "R", ReplayPlan(jobs), "me", "a1", "", "", HOUR_MS)).ok
    report(line, day(3))
    assert shown(line, "k")[1] == ("03-03 02", 1, "following")
    assert line.say(c.CancelReplay(line.driver.now_ms, "R", "me", "a1")).ok
    assert [state for _first, _count, state in shown(line, "k")] == ["followed_failed", "outage", "success"]


# -- renames -----------------------------------------------------------------------------------------------------------


def test_a_renamed_job_keeps_its_past_its_runs_and_what_waits_for_it() -> None:
    line = daily(depends_on_past=True)
    days(line, SUCCESS, FAILED, None)
    failed = run_of(line, day(3))
    waits(line, gate(day(3)))
    line.driver.submit(run_id="w2", job="other", gates=(gate(day(3), job="x"), gate(day(3), day(4))))
    assert rename(line, "j", "new") == "ok"
    days(line, SUCCESS)
    assert [run.job for run in line.driver.table.rows.runs.values() if run.behind] == ["new", "new"]
    assert not line.driver.run("w").begun
    assert rename(line, "new", "newer") == "ok"
    assert retry(line, failed).ok
    line.finish(failed)
    assert line.driver.run("w").begun
    days(line, SUCCESS, SUCCESS)
    assert shown(line, "newer") == [("03-02 02", 6, "success")]


def test_a_run_that_was_prepared_before_a_rename_waits_for_the_new_name() -> None:
    line = daily()
    days(line, FAILED)
    assert rename(line, "j", "k") == "ok"
    waits(line, gate(day(2)))
    report(line, day(2), SUCCESS, "k")
    assert line.driver.run("w").begun


def test_a_job_without_a_schedule_is_renamed_with_its_runs_but_not_to_a_name_in_use() -> None:
    line = daily()
    line.apply("other", "")
    line.driver.submit(run_id="r", job="other")
    now_ms, row = line.driver.now_ms, line.driver.table.rows.jobs["p"]["other"]
    names = (("nobody", "new"), ("other", "j"), ("other", "new"))
    codes = [line.say(c.RenameJob(now_ms, "p", *each, row, JobResources(), line.terms["other"])).code for each in names]
    assert (codes, line.driver.run("r").job) == (["unknown_job", "exists", "ok"], "new")


def test_a_renamed_job_keeps_its_limit_of_active_runs_and_its_queue() -> None:
    line = daily()
    line.limits = dict.fromkeys(("j", "new"), (1, Overlap.QUEUE))
    days(line, None, None)
    assert rename(line, "j", "new") == "ok"
    days(line, None)
    assert [run.held for run in line.driver.table.rows.runs.values()] == [False, True, True]
    line.finish(run_of(line, day(2), "new"))
    assert line.driver.run(run_of(line, day(3), "new")).begun


def test_two_jobs_that_swap_their_names_keep_their_own_results() -> None:
    line = followed()
    line.apply("b", "0 5 * * *", start_date="2026-03-01")
    days(line, FAILED, None)
    of_j, of_b = run_of(line, day(2)), run_of(line, day(2, 5), "b")
    assert rename(line, "j", "old") == "ok"
    line.finish(run_of(line, day(3), "old"))  # the file of `k` still says `after: j`
    line.sleep("03-03 13:00")
    assert rename(line, "b", "j") == "ok"
    assert (retry(line, of_j).ok, retry(line, of_b).ok) == (True, True)
    assert (line.driver.run(of_j).job, line.driver.run(of_b).job) == ("old", "j")
    line.finish(of_b, FAILED)
    days(line, SUCCESS)
    assert line.given("k") == ["03-03 02:00", "03-04 05:00"]
    assert shown(line, "j") == [("03-02 05", 1, "failed"), ("03-03 05", 2, "success")]
    assert shown(line, "k") == [("03-02 02", 1, "followed_failed"), ("03-03 02", 2, "success")]


def test_a_name_that_two_jobs_have_had_leads_each_old_run_to_its_own_job() -> None:
    line = daily()
    days(line, FAILED)
    of_first = run_of(line, day(2))
    assert rename(line, "j", "first") == "ok"
    line.sleep("03-02 13:00")
    line.apply("j", "0 5 * * *", start_date="2026-03-01")
    days(line, FAILED)
    of_second = run_of(line, day(3, 5))
    assert rename(line, "j", "second") == "ok"
    assert (retry(line, of_first).ok, retry(line, of_second).ok) == (True, True)
    assert (line.driver.run(of_first).job, line.driver.run(of_second).job) == ("first", "second")


def test_a_new_job_with_a_former_name_has_no_past_and_takes_over_the_followers() -> None:
    line = followed()
    days(line, SUCCESS)
    assert (rename(line, "j", "old"), rename(line, "old", "j"), rename(line, "j", "old")) == ("ok",) * 3
    line.sleep("03-02 13:00")
    line.apply("j", "0 20 * * *", start_date="2026-03-01")
    assert shown(line) == []
    days(line, SUCCESS)
    assert line.given("k") == ["03-02 02:00", "03-02 20:00"]


def test_a_job_does_not_inherit_the_results_of_a_deleted_one_with_its_new_name() -> None:
    line = daily()
    line.apply("gone", "0 2 * * *")
    days(line, None)
    line.finish(run_of(line, day(2)), FAILED)
    line.driver.plan()  # the work of its run begins, so the deletion lets that finish
    line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "gone"))
    assert rename(line, "j", "gone") == "name_in_use"
    line.driver.end("bq2bq", run_id=run_of(line, day(2), "gone"))
    assert rename(line, "j", "gone") == "ok"
    assert awaited_tick_states(line.driver.table, gate(day(2), job="gone")) == ["failed"]
    assert line.given("gone") == ["03-02 02:00"]


def replace_job(line: Timeline, job: str, by: str) -> None:
    """Delete a job, and give its name to another one."""
    assert line.say(c.DeleteJob(line.driver.now_ms, "p", "n", job)).ok
    line.sleep(moment(line.driver.now_ms + 1))
    assert rename(line, by, job) == "ok"


def test_followers_keep_the_ticks_of_a_deleted_job_whose_name_another_one_gets_p13() -> None:
    line = followed()
    line.apply("left", "", after="p/j")
    line.apply("v2", "0 */6 * * *", start_date="2026-03-01")
    days(line, SUCCESS)
    line.apply("j", "0 3 * * *", start_date="2026-03-01")
    days(line, SUCCESS)
    line.apply("left", "0 3 * * *")
    line.apply("joined", "0 4 * * *")
    line.apply("joined", "", after="p/j")
    days(line, SUCCESS)
    before = [shown(line, job) for job in ("k", "l", "left", "joined")]
    replace_job(line, "j", "v2")
    assert [shown(line, job) for job in ("k", "l", "left", "joined")] == before
    days(line, SUCCESS)
    assert shown(line, "l")[-1] == ("03-02 02", 3 + 4, "success")


def test_a_deleted_job_runs_no_tick_of_the_job_that_gets_its_name_p13() -> None:
    line = daily()
    line.apply("v2", "0 2 * * *")
    days(line, FAILED)
    of_deleted, own = run_of(line, day(2)), run_of(line, day(2), "v2")
    assert line.say(
        c.CreateReplay(line.driver.now_ms, "R", ReplayPlan((job_of(1, job="j"),)), "me", "a1", "", "", 1)
    ).ok
    assert line.say(c.CancelReplay(line.driver.now_ms, "R", "me", "a1")).ok
    replace_job(line, "j", "v2")
    forget_runs(line)
    assert line.say(c.ResumeReplay(line.driver.now_ms, "R", "me", "a1")).code == "unknown_replay"
    assert (retry(line, of_deleted).code, retry(line, own).code) == ("run_replaced", "ok")


def test_a_job_that_gets_the_name_of_a_deleted_one_still_catches_up() -> None:
    line = daily()
    line.apply("v2", "0 2 * * *", start_date="2026-03-01", catch_up=True)
    line.disable("v2")
    days(line, SUCCESS, SUCCESS)
    replace_job(line, "j", "v2")
    line.enable("j")
    line.settle()
    assert shown(line) == [("03-02 02", 2, "success")]


def test_no_run_waits_for_ticks_that_a_new_job_with_a_former_name_does_not_catch_up() -> None:
    line = daily(catch_up=True)
    days(line, SUCCESS)
    assert rename(line, "j", "old") == "ok"
    line.apply("j", "0 2 * * *", start_date="2026-03-01", catch_up=True)
    days(line, SUCCESS)
    assert awaited_tick_states(line.driver.table, gate(day(2), day(3))) == ["success"]


def test_the_limit_of_marks_takes_no_record_from_a_rename(monkeypatch: pytest.MonkeyPatch) -> None:
    line = followed()
    days(line, SUCCESS)
    monkeypatch.setattr(schedule_ticks, "MARKS_MAX", 1)
    assert rename(line, "j", "old") == "ok"
    assert shown(line, "old") == [("03-02 02", 1, "success")]
    assert line.say(c.DeleteJob(line.driver.now_ms, "p", "n", "k")).ok
    rows = line.driver.table.rows
    jobs = dict.fromkeys(("j", "new"), rows.jobs["p"]["old"])
    resources, terms = dict.fromkeys(jobs, JobResources()), dict.fromkeys(jobs, line.terms["old"])
    assert line.say(c.PutScheduledJobs(line.driver.now_ms, "p", jobs, resources, terms)).ok
    assert "p/k" not in rows.records


def test_a_job_is_renamed_after_its_replay_which_can_then_be_resumed() -> None:
    line = daily()
    for replay_id, jobs in (("R", ("x", "j")), ("S", ("y",))):
        plan = ReplayPlan(tuple(job_of(1, job=job) for job in jobs))
        assert line.say(c.CreateReplay(line.driver.now_ms, replay_id, plan, "me", "a1", "", "", HOUR_MS)).ok
    assert rename(line, "j", "new") == "job_in_replay"
    assert line.say(c.CancelReplay(line.driver.now_ms, "R", "me", "a1")).ok
    assert rename(line, "j", "new") == "ok"
    assert line.say(c.ResumeReplay(line.driver.now_ms, "R", "me", "a1")).ok
    tick_ms = job_of(1).first_ms
    own = GatePlan(GateKind.TICKS, "p", "x", ticks_ms=(tick_ms,), replay="R")
    assert line.say(c.ReplayTicks(line.driver.now_ms, "R", 0, 2, None, (tick_ms,), done=True)).ok
    line.end_runs()
    assert line.say(c.ReplayTicks(line.driver.now_ms, "R", 1, 2, None, (tick_ms,), done=True, gates=((own,),))).ok
    assert [run.job for run in line.driver.table.rows.runs.values()] == ["new"]


def test_a_follower_shows_a_time_that_is_no_tick_only_with_a_run_of_its_own() -> None:
    line = daily()
    line.apply("k", "", after="p/j")
    line.sleep("03-01 18:00")
    assert line.say(c.ImportRun(line.driver.now_ms, "x", "p", "n", "j", day(1, 15), FAILED, "me", "a1")).ok
    shown = (newest_ranges(line.driver.table, "p", job, day(1, 12), day(1, 18), 10)[0] for job in "jk")
    assert [[ticks.first_ms for ticks in ranges] for ranges in shown] == [[day(1, 15)], []]
